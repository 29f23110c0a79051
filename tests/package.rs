//! The Debian package and the tarball for amd64 in `target/dist` work on a new Debian system, which
//! runs systemd in a container.

use std::process::Command;

use zk_tests::{GuidePage, wait_until};

use crate::common::{WAIT_MAX, run_command};

const DIST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/dist");

/// A minimal system with the Debian release of this machine. Apache's server is only downloaded.
const BUILD_IMAGE: &str = r#"
. /etc/os-release
mmdebstrap --quiet --variant=apt --include=systemd,systemd-sysv,dbus --skip=cleanup/apt \
    --include=openssh-server,openssl,sudo,curl,nftables \
    --aptopt='APT::Install-Recommends "false"' \
    --customize-hook='APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get install --quiet=2 --download-only \
        zookeeperd libgssapi-krb5-2' \
    $VERSION_CODENAME - | docker import - zk-tests-debian
"#;

struct DebianSystem {
    container: String,
}

impl DebianSystem {
    fn boot() -> Self {
        Self::boot_with(&["--network=none"])
    }

    fn boot_with(network: &[&str]) -> Self {
        let options = "run --detach --label zk-testkit=package --cap-add SYS_ADMIN \
                       --cap-add SYS_PTRACE --security-opt apparmor=unconfined --cgroupns private \
                       --tmpfs /run --env container=docker --volume";
        let boot = "mount -o remount,rw /sys/fs/cgroup; exec /sbin/init";
        let mut docker = Command::new("docker");
        docker
            .args(options.split_whitespace())
            .arg(format!("{DIST}:/dist:ro"))
            .args(network);
        let (id, _) = run_command(docker.args(["zk-tests-debian", "sh", "-c", boot]), "");
        let system = Self {
            container: id.trim().to_owned(),
        };
        system.wait_for("systemctl is-active multi-user.target");
        system
    }

    fn command(&self, script: &str) -> Command {
        let mut docker = Command::new("docker");
        docker.args(["exec", &self.container, "bash", "-ec", script]);
        docker
    }

    fn run(&self, script: &str) -> String {
        run_command(&mut self.command(script), "").0
    }

    fn wait_for(&self, script: &str) {
        let succeeds = || {
            self.command(script)
                .output()
                .is_ok_and(|output| output.status.success())
        };
        wait_until(script, WAIT_MAX, succeeds);
    }
}

impl Drop for DebianSystem {
    fn drop(&mut self) {
        let mut docker = Command::new("docker");
        run_command(docker.args(["rm", "--force", &self.container]), "");
    }
}

/// A workstation that authenticates to the machines `zk1` to `zk4` as root.
struct DebianNetwork {
    name: String,
    /// The workstation comes first.
    systems: Vec<DebianSystem>,
}

impl DebianNetwork {
    fn boot() -> Self {
        let name = format!("zk-tests-debian-{}", std::process::id());
        let create = [
            "network",
            "create",
            "--internal",
            "--label=zk-testkit=package",
            &name,
        ];
        run_command(Command::new("docker").args(create), "");
        let systems = ["desk", "zk1", "zk2", "zk3", "zk4"].map(|host| {
            let system = DebianSystem::boot_with(&[
                "--network",
                &name,
                "--network-alias",
                host,
                "--hostname",
                host,
                "--cap-add=NET_ADMIN",
            ]);
            // Debian's installer writes these hosts. All systems have the host key of the image.
            system.run(
                r"printf '127.0.0.1 localhost\n127.0.1.1 %s\n' $HOSTNAME >/etc/hosts
                cd; mkdir -p .ssh target; ln -s /dist target/dist
                cp /etc/ssh/ssh_host_ed25519_key .ssh/id_ed25519
                cp /etc/ssh/ssh_host_ed25519_key.pub .ssh/authorized_keys
                echo StrictHostKeyChecking no >.ssh/config",
            );
            system
        });
        Self {
            name,
            systems: systems.into(),
        }
    }

    /// Installs the package, and runs the steps in one shell of the workstation.
    fn run(&self, steps: &[&str]) -> String {
        let install = read_commands("before-production", &["1. Install"]);
        let desk = self.systems.first().expect("a network has a workstation");
        desk.run(&format!("cd; set -x\n{install}{}", steps.join("\n")))
    }
}

impl Drop for DebianNetwork {
    fn drop(&mut self) {
        self.systems.clear();
        run_command(
            Command::new("docker").args(["network", "rm", &self.name]),
            "",
        );
    }
}

fn read_commands(page: &str, headings: &[&str]) -> String {
    let page = GuidePage::read(&format!("docs/operators/{page}.md"));
    headings
        .iter()
        .flat_map(|heading| page.commands(heading))
        .collect()
}

#[test]
fn the_release_files_work_on_debian() {
    run_command(
        Command::new("bash").args(["-euo", "pipefail", "-c", BUILD_IMAGE]),
        "",
    );
    check_new_installation(&DebianSystem::boot());
    check_take_over(&DebianSystem::boot());
    check_tarball(&DebianSystem::boot());
    check_plain_ensemble(&DebianNetwork::boot());
    check_chain_of_guides(&DebianNetwork::boot());
}

/// The directories exist and belong to root, as disks do that are mounted before the installation.
fn check_new_installation(system: &DebianSystem) {
    system.run(
        "mkdir -p /var/lib/zk-server/lost+found /etc/zk-server
        apt-get install --yes /dist/*_amd64.deb; dpkg --verify zk-server | diff /dev/null -
        runuser -u zk-server -- zk-server check /etc/zk-server/zoo.cfg
        systemctl enable --now zk-server; zk create /a hello
        cd /usr/share; ls man/man1/zk{,-server,-backup}.1* bash-completion/completions/zk*
        zgrep -A 9 '^======== tokio v' doc/zk-server/THIRD-PARTY-LICENSES.gz | grep -q Copyright
        systemd-analyze security --threshold 20 zk-server
        systemctl kill --signal KILL zk-server",
    );
    assert_eq!(system.run("zk --waitforconnection get /a"), "hello\n");
    let printed = system.run(
        "cd /tmp; zk backup backup.zk; chown zk-server backup.zk; zk set /a later
        echo maxSessionTimeout=60000000 >>/etc/zk-server/zoo.cfg; systemctl stop zk-server
        runuser -u zk-server -- zk restore backup.zk \
            --config /etc/zk-server/zoo.cfg --overwrite 2>&1
        systemctl start zk-server",
    );
    assert!(printed.contains("wait 40s"), "{printed}");
    let get = "zk-server alive /etc/zk-server/zoo.cfg; zk --waitforconnection --timeout 2m get /a";
    assert_eq!(system.run(get), "hello\n");
    // A member starts without a quorum.
    system.run(
        "printf 'server.%s=127.0.0.%s:2888:3888\\n' 1 1 2 2 3 3 >>/etc/zk-server/zoo.cfg
        echo 1 >/var/lib/zk-server/myid; systemctl restart zk-server
        apt-get purge --yes zk-server; ls /var/lib/zk-server/version-2/log.*
        if systemctl is-active zk-server; then exit 1; fi",
    );
}

/// Apache's server runs as an ensemble of one that has rewritten its configuration, with a setting
/// in its flags.
fn check_take_over(system: &DebianSystem) {
    system.run(
        "apt-get install --yes zookeeperd /dist/*_amd64.deb
        systemctl stop zookeeper; cd /etc/zookeeper/conf; echo 7 >myid
        printf '%s\\n' dataDir=/var/lib/zookeeper initLimit=5 syncLimit=5 reconfigEnabled=true \\
            standaloneEnabled=false 'server.7=localhost:2888:3888;2181' >zoo.cfg
        echo 'JAVA_OPTS=\"-Xmx200m -Dzookeeper.extendedTypesEnabled=true\"' >/etc/default/zookeeper
        chown -R zookeeper /etc/zookeeper/conf/.; systemctl start zookeeper
        zk --waitforconnection --timeout 60s create -t 1h /a hello
        zk-server-take-over; zk --waitforconnection set /a again
        if zk-server-take-over; then exit 1; fi
        apt-get purge --yes zookeeper zookeeperd; systemctl restart zk-server",
    );
    assert_eq!(system.run("zk --waitforconnection get /a"), "again\n");
    system.run("systemctl is-enabled zk-server; zk config | grep server.7=");
}

/// Runs the commands of the guide.
fn check_tarball(system: &DebianSystem) {
    let commands = read_commands("installing", &["The tarball"]);
    system.run(&format!(
        "apt-get install --yes libgssapi-krb5-2; cd /dist\n{commands}"
    ));
}

fn check_plain_ensemble(network: &DebianNetwork) {
    let printed = network.run(&[
        &read_commands("installing", &["Three plain servers"]),
        "ssh zk3 zk --waitforconnection get /a
        ssh zk2 nft -f - <<<'table inet t { chain c { type filter hook input priority 0
            tcp dport 2888 tcp flags == syn drop; }; }'
        ssh zk1 zk doctor || true
        ssh zk3 'sed -i /^quorumListen/d /etc/zk-server/zoo.cfg; systemctl restart zk-server
            timeout 30 sh -c \"until journalctl -u zk-server | grep /etc/hosts; do :; done\"'",
    ]);
    assert!(
        printed.contains("problem (links): without server 1,"),
        "{printed}"
    );
}

fn check_chain_of_guides(network: &DebianNetwork) {
    const GIVE_FILES: &str = "Give each server its files";
    let securing = [
        "Before you begin",
        "Create the super user",
        "Create a CA",
        GIVE_FILES,
        "Secure a new ensemble",
        "Connect",
        "Use the admin port",
    ];
    let printed = network.run(&[
        // The guides leave a loop after an error. Here, that must fail the test.
        "break() { exit 1; }",
        &read_commands("before-production", &["2. Switch on the metrics"]),
        &read_commands("tls-and-sasl", &securing),
        &read_commands(
            "before-production",
            &["4. Take a backup", "5. Check the ensemble"],
        ),
        "ssh zk1 zk ls /; curl --fail zk2:7000/metrics | grep tree_bytes",
        &read_commands("operating", &["The admin server"]),
        &read_commands(
            "maintenance",
            &["Rolling upgrade", "Logs", "Quotas", "Move dataLogDir"],
        ),
        "ssh zk4 apt-get install --yes /dist/*_amd64.deb; HOSTS=zk4",
        &read_commands("tls-and-sasl", &[GIVE_FILES]),
        &read_commands("changing-servers", &["Add a server", "Remove a server"]),
        &read_commands("backup-and-restore", &["Restore"]),
    ]);
    assert!(!printed.contains("corrupt or missing"), "{printed}");
}
