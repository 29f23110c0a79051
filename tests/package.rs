//! The Debian package and the tarball for amd64 in `target/dist` work on a new Debian system, which
//! runs systemd in a container.

use std::process::Command;

use zk_tests::wait_until;

use crate::common::{WAIT_MAX, run_program};

const DIST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/dist");

/// A minimal system with the Debian release of this machine. Apache's server is only downloaded.
const BUILD_IMAGE: &str = r#"
. /etc/os-release
mmdebstrap --quiet --variant=apt --include=systemd,systemd-sysv,dbus --skip=cleanup/apt \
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
        let options = "run --detach --label zk-testkit=package --network none --cap-add SYS_ADMIN \
                       --cap-add SYS_PTRACE --security-opt apparmor=unconfined --cgroupns private \
                       --tmpfs /run --env container=docker --volume";
        let boot = "mount -o remount,rw /sys/fs/cgroup; exec /sbin/init";
        let mut docker = Command::new("docker");
        docker
            .args(options.split_whitespace())
            .arg(format!("{DIST}:/dist:ro"));
        let (id, _) = run_program(docker.args(["zk-tests-debian", "sh", "-c", boot]), "");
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
        run_program(&mut self.command(script), "").0
    }

    fn wait_for(&self, script: &str) {
        let succeeds = || {
            self.command(script)
                .output()
                .is_ok_and(|it| it.status.success())
        };
        wait_until(script, WAIT_MAX, succeeds);
    }
}

impl Drop for DebianSystem {
    fn drop(&mut self) {
        let mut docker = Command::new("docker");
        run_program(docker.args(["rm", "--force", &self.container]), "");
    }
}

#[test]
fn the_release_files_work_on_debian() {
    run_program(
        Command::new("bash").args(["-euo", "pipefail", "-c", BUILD_IMAGE]),
        "",
    );
    check_new_installation(&DebianSystem::boot());
    check_take_over(&DebianSystem::boot());
    check_tarball(&DebianSystem::boot());
}

fn check_new_installation(system: &DebianSystem) {
    system.run(
        "apt-get install --yes /dist/*_amd64.deb; dpkg --verify zk-server | diff /dev/null -
        systemctl enable --now zk-server; zk create /a hello
        cd /usr/share; ls man/man1/zk{,-server,-backup}.1* bash-completion/completions/zk*
        zgrep -A 9 '^======== tokio v' doc/zk-server/THIRD-PARTY-LICENSES.gz | grep -q Copyright
        systemd-analyze security --threshold 20 zk-server
        systemctl kill --signal KILL zk-server",
    );
    assert_eq!(system.run("zk --waitforconnection get /a"), "hello\n");
    // This `ssh` runs its command on the same machine.
    system.run(
        r#"printf '#!/bin/sh\nexec sh -c "$5"\n' >/usr/local/bin/ssh; chmod +x /usr/local/bin/ssh
        cd /root; zk backup backup.zk; zk set /a later
        echo maxSessionTimeout=5000 >>/etc/zk-server/zoo.cfg
        zk restore backup.zk --hosts localhost --overwrite"#,
    );
    assert_eq!(system.run("zk get /a"), "hello\n");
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
    let page = zk_tests::GuidePage::read("docs/operators/installing.md");
    let commands = page.commands("The tarball").concat();
    system.run(&format!(
        "apt-get install --yes libgssapi-krb5-2; cd /dist\n{commands}"
    ));
}
