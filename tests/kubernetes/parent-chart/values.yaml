zookeeper:
  enabled: true
second:
  enabled: false
