# Cases for the alerts on handlers in docs/applications/monitoring.md. recipe_metrics.rs runs
# them with `promtool test rules`. Each case lists the alerts that fire at any time of one hour.

rule_files: [rules.yaml]
evaluation_interval: 1m

tests:
  - name: each item keeps its holder
    interval: 1m
    input_series:
      - series: zk_recipes_handlers_running{path="/import", instance="a"}
        values: 2x60
      - series: zk_recipes_handlers_running{path="/import", instance="b"}
        values: 1x60
      - series: zk_recipes_handlers_ended_total{path="/import", instance="a", result="done"}
        values: 0x60
      - series: zk_recipes_handlers_ended_total{path="/import", instance="a", result="failed"}
        values: 0x60
    promql_expr_test:
      - expr: &fired >
          group by (alertname) (last_over_time(ALERTS{alertname=~"Work.*|JobsOnlySnooze", alertstate="firing"}[1h]))
        eval_time: 1h
        exp_samples: []

  - name: a rolling restart takes a quarter of an hour
    interval: 1m
    input_series:
      - series: zk_recipes_handlers_running{path="/import", instance="a"}
        values: 2x9 0 stale _ 0 1 2 0 2x43
      - series: zk_recipes_handlers_running{path="/import", instance="b"}
        values: 1x9 1 2 3 2 stale _ _ 0 0 1 0 0 1x38
      - series: zk_recipes_handlers_ended_total{path="/import", instance="a", result="interrupted"}
        values: 0x9 20 stale _ 0+20x12 240x34
      - series: zk_recipes_handlers_ended_total{path="/import", instance="b", result="interrupted"}
        values: 0x9 20+20x3 stale _ _ 0+20x8 160x34
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: []

  - name: a member crashes, and another one takes over
    interval: 1m
    input_series:
      - series: zk_recipes_handlers_running{path="/import", instance="a"}
        values: 2x9 stale
      - series: zk_recipes_handlers_running{path="/import", instance="b"}
        values: 1x10 3x49
      - series: zk_recipes_handlers_ended_total{path="/import", instance="b", result="lost"}
        values: 0x60
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: []

  - name: an outage of ZooKeeper takes three minutes
    interval: 1m
    input_series:
      - series: zk_recipes_handlers_running{path="/import", instance="a"}
        values: 3x9 0x2 3x47
      - series: zk_recipes_handlers_ended_total{path="/import", instance="a", result="lost"}
        values: 0x9 30x50
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: []

  - name: a leader has a cooldown of ten seconds
    interval: 1m
    input_series:
      - series: zk_recipes_handlers_running{path="/import", instance="a"}
        values: 0x60
      - series: zk_recipes_handlers_ended_total{path="/import", instance="a", result="done"}
        values: 0+6x60
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: []

  - name: a leader has a cooldown of ten minutes
    interval: 1m
    input_series:
      - series: zk_recipes_handlers_running{path="/import", instance="a"}
        values: 0x60
      - series: zk_recipes_handlers_ended_total{path="/import", instance="a", result="done"}
        values: 0 1x9 2x9 3x9 4x9 5x9 6x9
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: []

  - name: a partition keeps snoozing
    interval: 1m
    input_series:
      - series: zk_recipes_handlers_running{path="/import", instance="a"}
        values: 2x60
      - series: zk_recipes_handlers_ended_total{path="/import", instance="a", result="snoozed"}
        values: 0+4x60
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: []

  - name: a handler fails once a minute
    interval: 1m
    input_series:
      - series: zk_recipes_handlers_running{path="/import", instance="a"}
        values: 3x60
      - series: zk_recipes_handlers_ended_total{path="/import", instance="a", result="failed"}
        values: 0+1x60
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: []

  - name: no instance is running
    interval: 1m
    input_series:
      - series: zk_recipes_handlers_running{path="/import", instance="a"}
        values: 3x9 stale
      - series: zk_recipes_handlers_ended_total{path="/import", instance="a", result="done"}
        values: 0x9 stale
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="WorkHasNoHolder"}', value: 1}

  - name: no instance has ever got an item
    interval: 1m
    input_series:
      - series: zk_recipes_handlers_running{path="/import", instance="a"}
        values: 0x60
      - series: zk_recipes_handlers_ended_total{path="/import", instance="a", result="done"}
        values: 0x60
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="WorkHasNoHolder"}', value: 1}

  - name: one item has no holder
    interval: 1m
    input_series:
      - series: zk_recipes_handlers_running{path="/import", instance="a"}
        values: 1x60
      - series: zk_recipes_handlers_running{path="/import", instance="b"}
        values: 2x9 1x50
      - series: zk_recipes_handlers_ended_total{path="/import", instance="a", result="done"}
        values: 0x60
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="WorkHasNoHolder"}', value: 1}

  - name: a leader with a cooldown stops running
    interval: 1m
    input_series:
      - series: zk_recipes_handlers_running{path="/import", instance="a"}
        values: 0x60
      - series: zk_recipes_handlers_ended_total{path="/import", instance="a", result="done"}
        values: 0+1x20 20x39
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="WorkHasNoHolder"}', value: 1}

  - name: a handler fails every ten seconds
    interval: 1m
    input_series:
      - series: zk_recipes_handlers_running{path="/import", instance="a"}
        values: 3x60
      - series: zk_recipes_handlers_ended_total{path="/import", instance="a", result="failed"}
        values: 0+6x60
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="WorkRestartsOften"}', value: 1}

  - name: a handler fails right after each start
    interval: 1m
    input_series:
      - series: zk_recipes_handlers_running{path="/import", instance="a"}
        values: 2x60
      - series: zk_recipes_handlers_ended_total{path="/import", instance="a", result="failed"}
        values: 0+6x60
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="WorkHasNoHolder"}', value: 1}
          - {labels: '{alertname="WorkRestartsOften"}', value: 1}

  - name: a task keeps moving between two members
    interval: 1m
    input_series:
      - series: zk_recipes_handlers_running{path="/import", instance="a"}
        values: 2x60
      - series: zk_recipes_handlers_running{path="/import", instance="b"}
        values: 1x60
      - series: zk_recipes_handlers_ended_total{path="/import", instance="a", result="interrupted"}
        values: 0+2x60
      - series: zk_recipes_handlers_ended_total{path="/import", instance="b", result="interrupted"}
        values: 0+2x60
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="WorkRestartsOften"}', value: 1}

  - name: a member keeps losing its items
    interval: 1m
    input_series:
      - series: zk_recipes_handlers_running{path="/import", instance="a"}
        values: 3x60
      - series: zk_recipes_handlers_ended_total{path="/import", instance="a", result="lost"}
        values: 0+3x60
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="WorkRestartsOften"}', value: 1}

  - name: each job snoozes twice before it is done
    interval: 1m
    input_series:
      - series: zk_recipes_handlers_running{path="/import"}
        values: 3x60
      - series: zk_recipes_jobs_total{path="/jobs/webhooks", result="snoozed"}
        values: 0+200x60
      - series: zk_recipes_jobs_total{path="/jobs/webhooks", result="done"}
        values: 0+100x60
    promql_expr_test:
      - expr: *fired
        eval_time: 1h
        exp_samples: []

  - name: a few jobs get done while a backlog snoozes
    interval: 1m
    input_series:
      - series: zk_recipes_handlers_running{path="/import"}
        values: 3x60
      - series: zk_recipes_jobs_total{path="/jobs/webhooks", result="snoozed"}
        values: 0+60000x60
      - series: zk_recipes_jobs_total{path="/jobs/webhooks", result="done"}
        values: 0+600x60
    promql_expr_test: &snooze_alert_fires
      - expr: *fired
        eval_time: 1h
        exp_samples:
          - { labels: '{alertname="JobsOnlySnooze"}', value: 1 }

  - name: jobs snooze, and none has ever been done
    interval: 1m
    input_series:
      - series: zk_recipes_handlers_running{path="/import"}
        values: 3x60
      - series: zk_recipes_jobs_total{path="/jobs/webhooks", result="snoozed"}
        values: 0+5x60
    promql_expr_test: *snooze_alert_fires
