//! `envi` (`Environment`, 3.9.5). The answer contains the Java entries, because some tools expect
//! them. Their value is `<NA>`, as in Java for a missing value.

use sysinfo::{MemoryRefreshKind, System};

use crate::version::FULL_VERSION;

const NOT_AVAILABLE: &str = "<NA>";
const MIB: u64 = 1024 * 1024;

pub(super) fn render() -> String {
    let lines = entries().map(|(key, value)| format!("{key}={value}\n"));
    format!("Environment:\n{}", lines.concat())
}

/// The names and values in Apache's order.
pub(crate) fn entries() -> [(&'static str, String); 18] {
    let system = rustix::system::uname();
    let text = |value: &std::ffi::CStr| value.to_string_lossy().into_owned();
    let (name, home) = user_name_and_home()
        .unwrap_or_else(|| (NOT_AVAILABLE.to_owned(), NOT_AVAILABLE.to_owned()));
    let directory = std::env::current_dir();
    let directory = directory.map_or_else(
        |_| NOT_AVAILABLE.to_owned(),
        |dir| dir.display().to_string(),
    );
    let [free, total] = free_and_total_memory();
    let arch = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        arch => arch,
    };
    [
        ("zookeeper.version", FULL_VERSION.to_owned()),
        ("host.name", text(system.nodename())),
        ("java.version", NOT_AVAILABLE.to_owned()),
        ("java.vendor", NOT_AVAILABLE.to_owned()),
        ("java.home", NOT_AVAILABLE.to_owned()),
        ("java.class.path", NOT_AVAILABLE.to_owned()),
        ("java.library.path", NOT_AVAILABLE.to_owned()),
        ("java.io.tmpdir", std::env::temp_dir().display().to_string()),
        ("java.compiler", NOT_AVAILABLE.to_owned()),
        ("os.name", text(system.sysname())),
        ("os.arch", arch.to_owned()),
        ("os.version", text(system.release())),
        ("user.name", name),
        ("user.home", home),
        ("user.dir", directory),
        ("os.memory.free", free),
        ("os.memory.max", total.clone()),
        ("os.memory.total", total),
    ]
}

/// The memory of the machine, such as `512MB`.
fn free_and_total_memory() -> [String; 2] {
    let Ok(mut system) = System::new() else {
        return [NOT_AVAILABLE; 2].map(String::from);
    };
    system.refresh_memory_specifics(MemoryRefreshKind::nothing().with_ram());
    [system.free_memory(), system.total_memory()].map(|bytes| format!("{}MB", bytes / MIB))
}

/// The name of the user that runs this process.
pub(crate) fn user_name() -> String {
    user_name_and_home().map_or_else(|| NOT_AVAILABLE.to_owned(), |(name, _)| name)
}

/// The name and home directory of the user that runs this process. They come from the system, as in
/// Java, because the environment variables may belong to another user.
fn user_name_and_home() -> Option<(String, String)> {
    let users = std::fs::read_to_string("/etc/passwd").ok()?;
    find_passwd_entry(&users, rustix::process::getuid().as_raw())
}

/// Finds a user in the text of `passwd(5)`: `name:password:uid:gid:comment:home:shell`.
fn find_passwd_entry(users: &str, uid: u32) -> Option<(String, String)> {
    users.lines().find_map(|line| {
        let fields: Vec<_> = line.split(':').collect();
        let [name, _, id, _, _, home, _] = fields[..] else {
            return None;
        };
        let matches = id.parse() == Ok(uid);
        matches.then(|| (name.to_owned(), home.to_owned()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_found_by_its_uid() {
        let users =
            "root:x:0:0:root:/root:/bin/sh\n\nbad line\nzk:x:104:110::/var/lib/zk:/bin/false\n";
        let entry = |name: &str, home: &str| Some((name.to_owned(), home.to_owned()));
        assert_eq!(find_passwd_entry(users, 0), entry("root", "/root"));
        assert_eq!(find_passwd_entry(users, 104), entry("zk", "/var/lib/zk"));
        assert_eq!(find_passwd_entry(users, 110), None);
    }
}
