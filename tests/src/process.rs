//! Server processes.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use zk_testkit::ReservedPort;

use crate::agent::script_path;
use crate::java::{QUICK_START_OPTIONS, compile_java};
use crate::tools::binary_path;

const START_TIMEOUT: Duration = Duration::from_secs(60);
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a server may take to answer a four-letter word.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// The file in a data directory that contains the output of its servers.
const OUTPUT_FILE: &str = "server.out";
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The kind of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerKind {
    /// The server of this project.
    Ours,
    /// Apache's server, from Debian's package.
    Apache,
}

/// The settings of a standalone server.
#[derive(Debug, Clone)]
pub struct ServerSettings {
    /// `dataDir` of `zoo.cfg`; must exist.
    pub data_dir: PathBuf,
    /// More lines of `zoo.cfg`.
    pub lines: Vec<String>,
    /// Settings that Apache's server accepts only as `-D`. Our server reads them from
    /// `SERVER_JVMFLAGS`.
    pub properties: Vec<(String, String)>,
    /// A binary with arguments that becomes the server, as `prlimit` does. None if empty.
    pub launcher: Vec<String>,
    /// Another build of our server than the one from the current source.
    pub binary: Option<PathBuf>,
    /// The options of the Java virtual machine that runs Apache's server.
    pub java_options: Vec<String>,
    /// Whether a start uses the `zoo.cfg` that exists, instead of `lines`.
    pub keeps_config_file: bool,
    /// The directory of the jars of Apache's server. `None` stands for Debian's 3.8.
    pub jars_directory: Option<String>,
}

impl ServerSettings {
    /// Allows every four-letter word. A tick takes 2 s, there is no admin server, and little space
    /// is allocated in advance.
    #[must_use]
    pub fn new(data_dir: &Path) -> Self {
        let line = String::from;
        Self {
            data_dir: data_dir.to_owned(),
            lines: vec![
                line("tickTime=2000"),
                line("4lw.commands.whitelist=*"),
                line("admin.enableServer=false"),
                line("maxClientCnxns=0"),
                line("extendedTypesEnabled=true"),
            ],
            properties: vec![(line("zookeeper.preAllocSize"), line("64"))],
            launcher: Vec::new(),
            binary: None,
            java_options: QUICK_START_OPTIONS.map(line).into(),
            keeps_config_file: false,
            jars_directory: crate::other_jars_directory(),
        }
    }

    /// Adds a line of `zoo.cfg`.
    #[must_use]
    pub fn with_config_line(mut self, line: &str) -> Self {
        self.lines.push(line.to_owned());
        self
    }

    /// Replaces the line of `zoo.cfg` that begins with `KEY=`, or adds it.
    #[must_use]
    pub fn set(mut self, key: &str, value: &str) -> Self {
        let prefix = format!("{key}=");
        self.lines.retain(|line| !line.starts_with(&prefix));
        self.with_config_line(&format!("{prefix}{value}"))
    }

    /// Adds a setting that Apache's server accepts only as `-D`.
    #[must_use]
    pub fn with_system_property(mut self, key: &str, value: &str) -> Self {
        self.properties.push((key.to_owned(), value.to_owned()));
        self
    }

    /// Lets every write to a file fail, as if the disk were full from the start.
    #[must_use]
    pub fn with_full_disk(mut self) -> Self {
        self.launcher
            .extend(["prlimit", "--fsize=0"].map(String::from));
        self
    }

    /// The output of the servers that have used this directory, with their errors.
    #[must_use]
    pub fn read_server_output(&self) -> String {
        // A server may print any bytes.
        let output = fs::read(self.data_dir.join(OUTPUT_FILE)).unwrap_or_default();
        String::from_utf8_lossy(&output).into_owned()
    }
}

/// A running server. Dropping this kills the process, as `kill -9` does.
#[derive(Debug)]
pub struct ServerProcess {
    child: Child,
    address: SocketAddr,
}

impl ServerProcess {
    /// Starts a server on a free port of loopback and waits until it serves.
    ///
    /// # Panics
    /// If it does not serve within a minute, or its binary is missing.
    #[must_use]
    pub fn start(kind: ServerKind, settings: &ServerSettings) -> Self {
        Self::start_at(kind, settings, reserve_address())
    }

    /// Starts a server at an address that clients already know, and waits until it serves.
    ///
    /// # Panics
    /// As [`start`](Self::start).
    #[must_use]
    pub fn start_at(kind: ServerKind, settings: &ServerSettings, address: SocketAddr) -> Self {
        Self::try_start_at(kind, settings, address).unwrap_or_else(|refusal| panic!("{refusal}"))
    }

    /// Starts a server that may refuse to serve. The error contains its output.
    ///
    /// # Errors
    /// If it does not serve within a minute.
    ///
    /// # Panics
    /// If its binary is missing.
    pub fn try_start_at(
        kind: ServerKind,
        settings: &ServerSettings,
        address: SocketAddr,
    ) -> Result<Self, String> {
        let mut server = Self::spawn(kind, settings, address);
        server.wait_until_serving(settings)?;
        Ok(server)
    }

    /// Starts a server, and does not wait until it serves. A member without a quorum never serves.
    ///
    /// # Panics
    /// If its binary is missing.
    #[must_use]
    pub fn spawn(kind: ServerKind, settings: &ServerSettings, address: SocketAddr) -> Self {
        let config = write_config(settings, address);
        let log = fs::File::options()
            .create(true)
            .append(true)
            .open(settings.data_dir.join(OUTPUT_FILE))
            .expect("the data directory is writable");
        let mut command = server_command(kind, settings, &config);
        let errors = log.try_clone().expect("a file handle can be cloned");
        let child = command
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors)
            .spawn()
            .unwrap_or_else(|error| panic!("{command:?} does not start: {error}"));
        Self { child, address }
    }

    /// Starts a server that must refuse to serve. Returns its exit code and its errors.
    ///
    /// # Panics
    /// If its binary is missing.
    #[must_use]
    pub fn run_until_exit(kind: ServerKind, settings: &ServerSettings) -> (Option<i32>, String) {
        let config = write_config(settings, reserve_address());
        let mut command = server_command(kind, settings, &config);
        let output = command.output();
        let output = output.unwrap_or_else(|error| panic!("it does not start: {error}"));
        let words = String::from_utf8_lossy(&output.stderr).into_owned();
        (output.status.code(), words)
    }

    /// The address for clients.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The largest amount of memory that the process has used so far, in bytes.
    ///
    /// # Panics
    /// If the process is gone.
    #[must_use]
    pub fn peak_memory_bytes(&self) -> u64 {
        peak_memory_bytes(self.pid())
    }

    /// Sends a four-letter word and reads the answer.
    ///
    /// # Errors
    /// If the server refuses or breaks the connection.
    pub fn send_word(&self, word: &str) -> io::Result<String> {
        self.send_word_within(word, ANSWER_TIMEOUT)
    }

    /// Sends a four-letter word and reads the answer. Fails if a read takes longer than `timeout`.
    ///
    /// # Errors
    /// As [`send_word`](Self::send_word), and if the server is silent.
    pub fn send_word_within(&self, word: &str, timeout: Duration) -> io::Result<String> {
        zk_testkit::raw::send_four_letter_word(self.address, word, timeout)
    }

    /// The exit status of the process, if it has ended.
    ///
    /// # Panics
    /// If the process cannot be waited for.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("the child is ours")
    }

    /// Suspends the process (SIGSTOP). Its sockets stay open, but it does not answer.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Lets a [paused](Self::pause) process continue.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Lets writes fail that would make a file longer than `bytes`, as if the disk were full.
    /// `None` ends that. The process survives such a write, because servers are started with
    /// SIGXFSZ ignored.
    ///
    /// # Panics
    /// If the process is gone.
    pub fn limit_file_size(&self, bytes: Option<u64>) {
        let limit = bytes.map_or("unlimited".to_owned(), |bytes| bytes.to_string());
        let status = Command::new("prlimit")
            .arg(format!("--pid={}", self.pid()))
            .arg(format!("--fsize={limit}:unlimited"))
            .status();
        assert!(status.expect("prlimit is installed").success());
    }

    /// Kills the process, as `kill -9` does.
    ///
    /// # Panics
    /// If the process cannot be waited for.
    pub fn kill(mut self) {
        self.child.kill().expect("the child is ours");
        self.child.wait().expect("the child is ours");
    }

    /// Sends SIGTERM to the process, and returns its exit code.
    ///
    /// # Panics
    /// If it does not stop within half a minute.
    #[must_use]
    pub fn stop(mut self) -> Option<i32> {
        self.signal(Signal::TERM);
        let what = format!("pid {} stops", self.pid());
        crate::wait_until(&what, STOP_TIMEOUT, || self.exit_status().is_some());
        self.exit_status()?.code()
    }

    fn wait_until_serving(&mut self, settings: &ServerSettings) -> Result<(), String> {
        // Apache's server never answers a word that arrives too early.
        let timeout = Duration::from_secs(1);
        let started = Instant::now();
        while !self
            .send_word_within("srvr", timeout)
            .is_ok_and(|answer| crate::SrvrStatus::parse(&answer).is_some())
        {
            let ended = self.exit_status();
            if ended.is_some() || started.elapsed() > START_TIMEOUT {
                let output = settings.read_server_output();
                return Err(format!("server does not serve, exit {ended:?}: {output}"));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn process_id(&self) -> Pid {
        let pid = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw);
        pid.expect("a child has a pid")
    }

    fn signal(&self, signal: Signal) {
        kill_process(self.process_id(), signal).expect("the child is ours");
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The largest amount of memory that a process has used so far, in bytes.
///
/// # Panics
/// If the process is gone.
#[must_use]
pub fn peak_memory_bytes(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the process runs");
    let field = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let field = field.expect("a running process has memory");
    let kib = field.trim_end_matches("kB").trim().parse::<u64>();
    kib.expect("the field is a number") * 1024
}

/// Reserves a port of 127.0.0.1 until this process ends, so a server can also restart on it.
///
/// # Panics
/// If no port is free.
#[must_use]
pub fn reserve_address() -> SocketAddr {
    let port = ReservedPort::new().expect("a port is free");
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port.number()));
    std::mem::forget(port);
    address
}

/// With this line, a server rewrites its configuration file. The test must not write the file
/// again.
const RECONFIG_ENABLED_LINE: &str = "reconfigEnabled=true";

fn write_config(settings: &ServerSettings, address: SocketAddr) -> PathBuf {
    let mut text = format!(
        "dataDir={}\nclientPort={}\nclientPortAddress={}\n",
        settings.data_dir.display(),
        address.port(),
        address.ip()
    );
    for line in &settings.lines {
        text.push_str(line);
        text.push('\n');
    }
    let path = settings.data_dir.join("zoo.cfg");
    let is_the_servers = settings
        .lines
        .iter()
        .any(|line| line == RECONFIG_ENABLED_LINE);
    if (is_the_servers || settings.keeps_config_file) && path.exists() {
        return path;
    }
    fs::write(&path, text).expect("the data directory is writable");
    path
}

fn property_flags(settings: &ServerSettings) -> Vec<String> {
    settings
        .properties
        .iter()
        .map(|(key, value)| format!("-D{key}={value}"))
        .collect()
}

/// A shell that ignores SIGXFSZ and then becomes the server. With this,
/// [`ServerProcess::limit_file_size`] makes writes fail instead of ending the process.
const IGNORE_SIGXFSZ_SCRIPT: &str = r#"trap "" XFSZ && exec "$0" "$@""#;

fn server_command(kind: ServerKind, settings: &ServerSettings, config: &Path) -> Command {
    let server = match kind {
        ServerKind::Ours => zk_server_command(settings, config),
        ServerKind::Apache => apache_command(settings, config),
    };
    let mut command = Command::new("sh");
    command
        .args(["-c", IGNORE_SIGXFSZ_SCRIPT])
        .args(&settings.launcher)
        .arg(server.get_program())
        .args(server.get_args())
        .env("SERVER_JVMFLAGS", property_flags(settings).join(" "));
    command
}

fn zk_server_command(settings: &ServerSettings, config: &Path) -> Command {
    let binary = settings.binary.clone();
    let mut command = Command::new(binary.unwrap_or_else(|| binary_path("zk-server")));
    command.arg("start-foreground").arg(config);
    command
}

/// The first jar prints the log. The manifest of the second one names the server's dependencies,
/// except for those that only TLS needs.
const CLASSPATH: &str = "/usr/share/java/slf4j-simple.jar:/usr/share/java/zookeeper.jar:\
    /usr/share/java/netty-resolver.jar:/usr/share/java/netty-codec.jar:\
    /usr/share/java/netty-transport-native-unix-common.jar";

fn apache_command(settings: &ServerSettings, config: &Path) -> Command {
    let mut command = Command::new("java");
    command
        .args(&settings.java_options)
        .arg("-cp")
        .arg(format!(
            "{}:{}",
            settings
                .jars_directory
                .as_ref()
                .map_or(CLASSPATH.to_owned(), |jars| format!("{jars}/*")),
            compile_apache_launcher().display()
        ))
        .arg("-Dorg.slf4j.simpleLogger.showDateTime=true")
        // 3.9.5 has this mode by default, and then refuses DIGEST-MD5.
        .arg("-Dzookeeper.fips-mode=false")
        // By default, the client of 3.8 offers only TLS 1.2, and the server of 3.9.5 only 1.3.
        .arg("-Dzookeeper.ssl.enabledProtocols=TLSv1.2")
        .args(property_flags(settings))
        .arg("ApacheServer")
        .arg(config);
    command
}

/// Compiles `scripts/ApacheServer.java` if it has changed, and returns the directory of its class.
fn compile_apache_launcher() -> &'static Path {
    static LAUNCHER_CLASS_DIR: OnceLock<PathBuf> = OnceLock::new();
    LAUNCHER_CLASS_DIR.get_or_init(|| {
        // A static is never dropped, so a temporary directory would stay. Use the build directory.
        let test = std::env::current_exe().expect("a test runs from a file");
        let directory = test.with_extension("classes");
        fs::create_dir_all(&directory).expect("the build directory is writable");
        let (source, class) = (script_path("ApacheServer.java"), "ApacheServer.class");
        let modified = |path: &Path| path.metadata().and_then(|file| file.modified()).ok();
        if modified(&directory.join(class)) > modified(&source) {
            return directory;
        }
        let compiled = compile_java(&source, CLASSPATH);
        // Another process may run the same tests, and must never read half of the class.
        let copy = directory.join(std::process::id().to_string());
        fs::copy(compiled.path().join(class), &copy).expect("the class is compiled");
        fs::rename(copy, directory.join(class)).expect("the build directory is writable");
        directory
    })
}
