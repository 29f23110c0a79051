"""Replaces the servers of an ensemble of Apache ZooKeeper 3.4 or 3.5 by zk-server, as migrating-from-apache.md says.

    old_versions.py ZK_SERVER JAR...

Each JAR is Apache Flink's copy of ZooKeeper, which has another package name. The clients are those of kazoo_swap.py.
"""

import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from kazoo.client import KazooClient

PACKAGE = "org.apache.flink.shaded.zookeeper3.org.apache.zookeeper"
MAIN_CLASS = f"{PACKAGE}.server.quorum.QuorumPeerMain"
LIBRARIES = "/usr/share/java/slf4j-api.jar:/usr/share/java/slf4j-simple.jar"
CLIENTS = Path(__file__).with_name("kazoo_swap.py")
WAIT_SECONDS = 120
GUIDE = Path(__file__).resolve().parents[2] / "docs/operators/migrating-from-apache.md"
# The lines that the guide adds to zoo.cfg.
GUIDE_LINES = GUIDE.read_text().split("## ZooKeeper 3.4 and 3.5")[1].split("```")[1].split()[1:]
CLIENT_LOGIN = {"mechanism": "DIGEST-MD5", "username": "app", "password": "secret"}
JAAS = """
Server { MODULE user_app="secret"; };
QuorumServer { MODULE user_member="member-secret"; };
QuorumLearner { MODULE username="member" password="member-secret"; };
""".replace("MODULE", f"{PACKAGE}.server.auth.DigestLoginModule required")
SASL_LINES = [f"quorum.auth.{key}=true" for key in ("enableSasl", "learnerRequireSasl", "serverRequireSasl")]
CERTIFICATES = Path(__file__).resolve().parents[1] / "golden/tls"
TLS_LINES = [
    "sslQuorum=true",
    f"ssl.quorum.keyStore.location={CERTIFICATES}/server.pem",
    f"ssl.quorum.trustStore.location={CERTIFICATES}/ca.pem",
]


class Member:
    def __init__(self, directory, sid, security_lines):
        self.sid = sid
        self.security_lines = security_lines
        self.directory = directory / str(sid)
        self.directory.mkdir()
        (self.directory / "myid").write_text(str(sid))
        (self.directory / "jaas.conf").write_text(JAAS)
        self.client_port, self.quorum_port, self.election_port = (next(FREE_PORTS) for _ in range(3))
        self.process = None

    def configure(self, members):
        lines = ["tickTime=2000", "initLimit=30", "syncLimit=15", "maxClientCnxns=0", "preAllocSize=64"]
        lines += [f"dataDir={self.directory}", f"clientPort={self.client_port}", "clientPortAddress=127.0.0.1"]
        lines += ["admin.enableServer=false", *self.security_lines]
        lines += [f"server.{member.sid}=127.0.0.1:{member.quorum_port}:{member.election_port}" for member in members]
        (self.directory / "zoo.cfg").write_text("".join(line + "\n" for line in lines))

    def add_lines(self, lines):
        with open(self.directory / "zoo.cfg", "a") as config:
            config.writelines(line + "\n" for line in lines)

    def start(self, command):
        variables = os.environ | {"JAVA_TOOL_OPTIONS": f"-Djava.security.auth.login.config={self.directory}/jaas.conf"}
        with open(self.directory / "log", "a") as log:
            self.process = subprocess.Popen([*command, self.directory / "zoo.cfg"], env=variables, stdout=log, stderr=log)

    def stop(self):
        if self.process:
            self.process.terminate()
            self.process.wait()

    def read_status(self):
        """Returns the lines of srvr by their names. It is empty while the server does not serve."""
        assert self.process.poll() is None, f"server {self.sid} has ended"
        try:
            with socket.create_connection(("127.0.0.1", self.client_port), timeout=2) as connection:
                connection.sendall(b"srvr")
                return dict(line.strip().split(": ", 1) for line in connection.makefile() if ": " in line)
        except OSError:
            return {}

    def read_tree(self):
        client = KazooClient(f"127.0.0.1:{self.client_port}", timeout=30)
        client.start(WAIT_SECONDS)
        client.sync("/")
        tree, paths = {}, ["/swap"]
        while paths:
            replies = {path: (client.get_async(path), client.get_children_async(path)) for path in paths}
            tree |= {path: node.get() for path, (node, _) in replies.items()}
            paths = [f"{path}/{name}" for path, (_, children) in replies.items() for name in children.get()]
        client.stop()
        return tree


def find_free_ports():
    """Yields ports below the range of outgoing connections, which could take the port of a stopped server."""
    for port in range(30_000, 32_768):
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        yield port


FREE_PORTS = find_free_ports()


def wait_for_leader(members):
    deadline = time.monotonic() + WAIT_SECONDS
    while True:
        modes = [member.read_status().get("Mode") for member in members]
        if modes.count("leader") == 1 and modes.count("follower") == len(members) - 1:
            return members[modes.index("leader")]
        assert time.monotonic() < deadline, f"the roles are {modes}"
        time.sleep(0.2)


def wait_for_writes(members):
    leader = wait_for_leader(members)
    goal = int(leader.read_status()["Zxid"], 16) + 200
    deadline = time.monotonic() + WAIT_SECONDS
    while int(leader.read_status()["Zxid"], 16) < goal:
        assert time.monotonic() < deadline, "the clients do not write"
        time.sleep(0.2)


def replace(member, members, command):
    member.stop()
    member.start(command)
    wait_for_writes(members)


def migrate(members, old_command, new_command, stack):
    for member in members:
        member.configure(members)
        member.start(old_command)
    leader = wait_for_leader(members)
    hosts = ",".join(f"127.0.0.1:{member.client_port}" for member in members)
    command = [sys.executable, CLIENTS, hosts, json.dumps(CLIENT_LOGIN)]
    clients = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    stack.callback(clients.kill)
    assert clients.stdout.readline() == "ready\n"
    wait_for_writes(members)

    for member in members:
        member.add_lines(GUIDE_LINES)
    first, second = (member for member in members if member is not leader)
    replace(first, members, new_command)
    replace(second, members, new_command)
    # An election between the steps can give an old server a leader of ours.
    replace(leader, members, old_command)
    assert wait_for_leader(members) is not leader
    replace(leader, members, new_command)
    # Without the lines of the guide.
    for member in members:
        member.configure(members)
        replace(member, members, new_command)
    # The way back.
    for member in members:
        member.add_lines(GUIDE_LINES)
        replace(member, members, old_command)

    report = json.loads(clients.communicate("stop\n", WAIT_SECONDS)[0])
    assert report["problems"] == [] and report["suspended"] > 0, report
    trees = [member.read_tree() for member in members]
    assert all(tree == trees[0] for tree in trees), "the trees differ"
    return len(trees[0])


def main():
    server, *jars = sys.argv[1:]
    assert jars, __doc__
    for jar in jars:
        with ExitStack() as stack:
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            # ZooKeeper 3.4 has no TLS.
            security_lines = SASL_LINES if "-3.4." in Path(jar).name else SASL_LINES + TLS_LINES
            members = [Member(directory, sid, security_lines) for sid in (1, 2, 3)]
            for member in members:
                stack.callback(member.stop)
            java = ["java", "-XX:TieredStopAtLevel=1", "-Dzookeeper.jmx.log4j.disable=true", "-cp", f"{jar}:{LIBRARIES}", MAIN_CLASS]
            try:
                znodes = migrate(members, java, [server, "start-foreground"], stack)
            except Exception:
                for member in members:
                    print(f"== server {member.sid}", *(member.directory / "log").read_text().splitlines()[-25:], sep="\n")
                raise
            print(f"ok: {Path(jar).name}, {znodes} znodes")


main()
