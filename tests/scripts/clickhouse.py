"""Runs ClickHouse's own engine against zk-server, with the feature flags of its Keeper.

    pip install --no-deps chdb-core     (550 MB, so no suite runs this)
    python3 tests/scripts/clickhouse.py target/debug/zk-server
"""

import pathlib
import socket
import subprocess
import sys
import tempfile
import time

from chdb.session import Session


def read_counters(port):
    with socket.create_connection(("127.0.0.1", port)) as connection:
        connection.sendall(b"mntr")
        lines = connection.makefile().read().splitlines()
    return dict(line.split("\t") for line in lines if line.startswith("zk_op_count_"))


def wait_for_server(port):
    for _ in range(300):
        try:
            if read_counters(port):
                return
        except OSError:
            time.sleep(0.1)
    sys.exit("the server does not start")


def run_statements(session):
    def query(text):
        return str(session.query(text, "CSV")).strip()

    query("SET insert_keeper_max_retries = 0")
    query("CREATE DATABASE d")
    query("CREATE TABLE d.map (k UInt64, v String) ENGINE = KeeperMap('/map') PRIMARY KEY k")
    query("INSERT INTO d.map SELECT number, toString(number) FROM numbers(1500)")
    assert query("SELECT count(), sum(toUInt64(v)) FROM d.map") == "1500,1124250"
    assert query("SELECT v FROM d.map WHERE k IN (7, 9999)") == '"7"'
    query("DELETE FROM d.map WHERE k >= 1000")
    assert query("SELECT count() FROM d.map") == "1000"
    query("DROP TABLE d.map SYNC")
    engine = "ReplicatedMergeTree('/tables/t', 'r1')"
    query(f"CREATE TABLE d.replicated (k UInt64) ENGINE = {engine} ORDER BY k")
    query("DROP TABLE d.replicated SYNC")
    ids = query("SELECT generateSerialID('ids') FROM numbers(3)").split()
    assert ids == ["0", "1", "2"], ids


with tempfile.TemporaryDirectory() as name, socket.socket() as probe:
    directory = pathlib.Path(name)
    probe.bind(("127.0.0.1", 0))
    port = probe.getsockname()[1]
    probe.close()
    (directory / "zoo.cfg").write_text(
        f"dataDir={directory}/data\nclientPort={port}\nclientPortAddress=127.0.0.1\n"
        "admin.enableServer=false\n4lw.commands.whitelist=mntr\nkeeper.featureFlags=true\n"
    )
    (directory / "c.xml").write_text(
        f"<clickhouse><zookeeper><node><host>127.0.0.1</host><port>{port}</port></node></zookeeper>"
        "<keeper_map_path_prefix>/maps</keeper_map_path_prefix></clickhouse>"
    )
    server = subprocess.Popen([sys.argv[1], "start-foreground", directory / "zoo.cfg"])
    try:
        wait_for_server(port)
        with Session(f"{directory}/clickhouse?config-file={directory}/c.xml") as session:
            run_statements(session)
        used = {name: count for name, count in read_counters(port).items() if count != "0"}
        print(used)
        for name in ["create_if_not_exists", "remove_recursive", "multi_read"]:
            assert f"zk_op_count_{name}" in used, name
    finally:
        server.terminate()
        server.wait()
