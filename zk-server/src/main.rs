//! The binary `zk-server`.
#![expect(
    clippy::disallowed_methods,
    reason = "a binary reads its environment and ends its process"
)]

mod systemd;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{self, Write as _};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread::{self, available_parallelism};
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{Args, CommandFactory as _, Parser, Subcommand};
use futures::future::{join_all, select_all, try_join_all};
use rustix::process::Signal;
use sd_notify::NotifyState;
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{SignalKind, signal};
use tracing::{error, info, warn};
use zk_server::config::{ConsoleMode, FourLetterWords, JVM_VARIABLES, ListenAddress, LoadedConfig};
use zk_server::logging::{LogFormat, LogWriter};
use zk_server::{
    Config, ConfigError, FULL_VERSION, LocalMember, RunningServer, Server, ServerBuilder,
    ServerError, check_start, describe_access, describe_security, local_ensemble, query_role,
    raise_file_limit,
};
use zk_startup::config::{ConfigSources, JvmFlags, invalid};
use zk_startup::{
    DataError, hide_arguments, original_arguments, restart_with_krb5_conf, write_manuals,
};
use zk_storage::OpenError;
use zk_tls::GeneratedFiles;

// With millions of small nodes, the system's allocator would not return freed memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Interval at which the binary returns free memory to the system.
const MEMORY_RETURN_INTERVAL: Duration = Duration::from_secs(2);
/// More threads are a typing error, which could exhaust the threads of the machine.
const THREADS_MAX: i64 = 1024;
/// Default and maximum number of servers in an ensemble for development.
const DEV_SERVERS_DEFAULT: u16 = 3;
const DEV_SERVERS_MAX: u16 = 9;
/// The distance between the client port and the web console of a server for development.
const DEV_CONSOLE_OFFSET: u16 = 8080 - 2181;

/// A ZooKeeper server.
#[derive(Debug, Parser)]
#[command(name = "zk-server", version = FULL_VERSION)]
struct ServerArgs {
    #[command(subcommand)]
    command: ServerCommand,
    /// The format of log lines. The server writes them to standard error.
    #[arg(
        long,
        value_enum,
        default_value_t,
        env = "ZK_LOG_FORMAT",
        global = true
    )]
    log_format: LogFormat,
    /// Which lines to log: a level such as `debug`, or a list of `target=level`, separated by
    /// commas [default: info, and warn for dev].
    #[arg(long, value_name = "FILTER", env = "RUST_LOG", global = true)]
    log: Option<String>,
    /// The number of threads that serve connections. The disk has its own threads [default: half
    /// of the CPUs].
    #[arg(long, env = "ZK_THREADS", global = true)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=THREADS_MAX))]
    threads: Option<u16>,
}

#[derive(Debug, Subcommand)]
enum ServerCommand {
    /// Run a server with a configuration file until SIGTERM or SIGINT.
    StartForeground(ConfigArgs),
    /// Check a configuration file, its stores and the data, as a start would. Print the problems,
    /// the changed settings, and who can read and write through each port.
    Check {
        #[command(flatten)]
        config: ConfigArgs,
        /// Also print the settings that have their default values.
        #[arg(long)]
        all: bool,
    },
    /// Print the role of the running server with this configuration file, such as `Mode: leader`.
    /// The exit code is 1 if the server does not serve clients. For a server with only a TLS port,
    /// the stores in `CLIENT_JVMFLAGS` replace those of the server.
    Status(ConfigArgs),
    /// Check that the server with this configuration file does not hang. The exit code is 1 only if
    /// its client port is open and does not answer.
    Alive(ConfigArgs),
    /// Print the version.
    Version,
    /// Run servers for development, without a configuration file.
    Dev(DevArgs),
    /// Write manual pages and shell completions into a directory such as /usr/local/share.
    #[command(hide = true)]
    Manuals { share: PathBuf },
}

impl ServerCommand {
    fn secret_arguments(&self) -> Vec<String> {
        let overrides = match self {
            Self::StartForeground(config)
            | Self::Check { config, .. }
            | Self::Status(config)
            | Self::Alive(config) => config.overrides.as_slice(),
            Self::Version | Self::Dev(_) | Self::Manuals { .. } => &[],
        };
        let is_secret = |text: &&String| ConfigSources::is_secret_override(text);
        overrides.iter().filter(is_secret).cloned().collect()
    }
}

#[derive(Debug, Args)]
struct ConfigArgs {
    /// The configuration file, a `zoo.cfg` of Apache ZooKeeper.
    #[arg(value_name = "ZOO_CFG")]
    path: PathBuf,
    /// Override a setting of the file. Can be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
}

#[derive(Debug, Args)]
struct DevArgs {
    /// Number of servers. They form an ensemble in this process [default: 3, or 1 if DIR contains
    /// the data of a single server].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=i64::from(DEV_SERVERS_MAX)))]
    servers: Option<u16>,
    /// The client port of the first server. The others use the next ports. 0 lets the system
    /// choose. The port of the web console moves with it: 8080 for 2181, 8090 for 2191.
    #[arg(long, default_value_t = 2181)]
    port: u16,
    /// The directory for data. Each server of an ensemble has its own directory in it.
    #[arg(long, value_name = "DIR", default_value = "./zk-data")]
    data: PathBuf,
    /// Use TLS with client certificates on the client ports and between the servers. The CA and the
    /// certificates are created in DIR/tls.
    #[arg(long)]
    tls: bool,
}

impl DevArgs {
    fn servers(&self) -> u16 {
        let is_of_one = self.data.join("version-2").is_dir();
        let is_of_several = self.data.join("1").join("version-2").is_dir();
        let servers = self
            .servers
            .unwrap_or(if is_of_one { 1 } else { DEV_SERVERS_DEFAULT });
        let unserved = match servers {
            1 => is_of_several.then_some("an ensemble; use --servers to start it"),
            _ => is_of_one.then_some("a single server; use --servers 1 to start it"),
        };
        if let Some(unserved) = unserved {
            warn!(
                data = %self.data.display(),
                "the data directory also contains the data of {unserved}"
            );
        }
        servers
    }

    /// Returns advice if the error means that these servers are already running.
    fn already_running_hint(&self, error: &ServerError) -> Option<String> {
        let is_running = match error {
            ServerError::Data(DataError::DataDir(OpenError::Locked { .. })) => true,
            ServerError::Listen { source, .. } => source.kind() == io::ErrorKind::AddrInUse,
            _ => false,
        };
        let port = self.port.checked_add(10).unwrap_or(2181);
        is_running.then(|| {
            format!(
                "; to run more servers beside those, choose another directory and port, such as \
                 --data {}-2 --port {port}",
                self.data.display()
            )
        })
    }
}

fn main() -> ExitCode {
    let cli = ServerArgs::parse_from(original_arguments());
    if let Err(error) = hide_arguments(&cli.command.secret_arguments()) {
        let advice = "put it into the configuration file";
        let text = format_args!("zk-server: cannot hide a secret of --set: {error}; {advice}");
        print_line(io::stderr(), text);
        return ExitCode::from(2);
    }
    let is_dev = matches!(cli.command, ServerCommand::Dev(_));
    let filter = cli
        .log
        .as_deref()
        .unwrap_or(if is_dev { "warn" } else { "info" });
    let log = match LogWriter::init(cli.log_format, filter) {
        Ok(log) => log,
        Err(error) => {
            print_line(
                io::stderr(),
                format_args!("zk-server: --log {filter:?}: {error}"),
            );
            return ExitCode::from(2);
        }
    };
    let threads = cli.threads.map_or_else(default_threads, usize::from);
    if is_dev || matches!(cli.command, ServerCommand::StartForeground(_)) {
        info!(version = FULL_VERSION, "starting zk-server");
    }
    let result = match &cli.command {
        ServerCommand::StartForeground(args) => start_foreground(args, threads, &log),
        ServerCommand::Check { config, all } => {
            check_config(config, *all).map(|()| ExitCode::SUCCESS)
        }
        ServerCommand::Status(args) => print_status(args).map(|()| ExitCode::SUCCESS),
        ServerCommand::Alive(args) => check_alive(args).map(|()| ExitCode::SUCCESS),
        ServerCommand::Manuals { share } => write_manuals(ServerArgs::command(), share)
            .map(|()| ExitCode::SUCCESS)
            .map_err(system_error("cannot write the manuals")),
        ServerCommand::Version => {
            print_line(io::stdout(), FULL_VERSION);
            Ok(ExitCode::SUCCESS)
        }
        ServerCommand::Dev(args) => run_dev_servers(args, threads, &log),
    };
    let mut last_text = String::new();
    let code = match result {
        Ok(code) => code,
        Err(error) => {
            let hint = match &cli.command {
                ServerCommand::Dev(args) => args.already_running_hint(&error),
                _ => None,
            };
            let hint = hint.unwrap_or_default();
            match cli.log_format {
                LogFormat::Text => last_text = format!("zk-server: {error}{hint}\n"),
                LogFormat::Json => error!("{error}{hint}"),
            }
            ExitCode::from(error.exit_code())
        }
    };
    log.finish(&last_text);
    code
}

/// Prints a text to the user. Ignores errors, because the reader may have closed the pipe, as
/// `head` does.
fn print_line(mut to: impl io::Write, text: impl Display) {
    _ = writeln!(to, "{text}");
}

fn start_foreground(
    args: &ConfigArgs,
    threads: usize,
    log: &LogWriter,
) -> Result<ExitCode, ServerError> {
    let loaded = load_config(args)?;
    export_krb5_conf(&loaded.config)?;
    for warning in &loaded.warnings {
        warn!("{warning}");
    }
    // A member is ready before it has a leader. Otherwise the start of the first one would fail.
    let started = |_: &[_]| systemd::notify(&NotifyState::Ready);
    serve(
        vec![Server::builder().config(loaded.config)],
        threads,
        log,
        started,
    )
}

fn system_error(what: &'static str) -> impl FnOnce(io::Error) -> ServerError {
    move |source| ServerError::System { what, source }
}

fn check_config(args: &ConfigArgs, prints_defaults: bool) -> Result<(), ServerError> {
    let mut loaded = load_config(args)?;
    export_krb5_conf(&loaded.config)?;
    let security = describe_security(&loaded.config)?;
    let runtime = build_runtime().map_err(system_error("cannot start the runtime"))?;
    let warnings = runtime.block_on(check_start(&loaded.config))?;
    loaded.effective.warnings.extend(warnings);
    loaded
        .effective
        .settings
        .retain(|setting| prints_defaults || !setting.is_default);
    _ = write!(io::stdout(), "{}", loaded.effective);
    for line in describe_access(&loaded.config).iter().chain(&security) {
        print_line(io::stdout(), line);
    }
    Ok(())
}

fn export_krb5_conf(config: &Config) -> Result<(), ServerError> {
    let exported = std::env::var_os("KRB5_CONFIG").map(PathBuf::from);
    let Some(path) = config
        .sasl
        .krb5_conf
        .as_ref()
        .filter(|path| exported.as_ref() != Some(path))
    else {
        return Ok(());
    };
    let error = restart_with_krb5_conf(path);
    Err(system_error("cannot start again with KRB5_CONFIG")(error))
}

fn print_status(args: &ConfigArgs) -> Result<(), ServerError> {
    let mut config = load_config(args)?.config;
    if config.client_port.address == ListenAddress::Nowhere {
        config
            .client_port
            .tls
            .use_client_stores(&read_client_properties()?);
    }
    let role = probe_server(&config)?.map_err(system_error("the server does not serve clients"))?;
    print_line(io::stdout(), format_args!("Mode: {role}"));
    Ok(())
}

/// The system properties that `zkServer.sh status` passes to Java's client.
fn read_client_properties() -> Result<BTreeMap<String, String>, ConfigError> {
    let mut properties = BTreeMap::new();
    for variable in JVM_VARIABLES.map(|name| name.replace("SERVER", "CLIENT")) {
        let text = std::env::var_os(&variable).unwrap_or_default();
        let flags = JvmFlags::parse(&variable, &text.to_string_lossy());
        properties.extend(flags.map_err(|error| invalid(&variable, error))?.properties);
    }
    Ok(properties)
}

/// A server that loads its data has no open port, and one without a leader has no role. A restart
/// would help neither.
fn check_alive(args: &ConfigArgs) -> Result<(), ServerError> {
    match probe_server(&load_config(args)?.config)? {
        Err(error) if error.kind() == io::ErrorKind::TimedOut => {
            Err(system_error("the server does not answer")(error))
        }
        _ => Ok(()),
    }
}

/// Returns the role of the running server, or the reason why it has none.
fn probe_server(config: &Config) -> Result<io::Result<String>, ServerError> {
    let runtime = build_runtime().map_err(system_error("cannot start the runtime"))?;
    let role = runtime.block_on(query_role(config));
    runtime.shutdown_background();
    Ok(role)
}

fn load_config(args: &ConfigArgs) -> Result<LoadedConfig, ConfigError> {
    let values = JVM_VARIABLES.map(|name| std::env::var_os(name).unwrap_or_default());
    let values = values.each_ref().map(|value| value.to_string_lossy());
    let jvm_flags: Vec<_> = JVM_VARIABLES
        .into_iter()
        .zip(values.iter().map(|value| &**value))
        .collect();
    Config::load(&args.path, &jvm_flags, &args.overrides)
}

fn run_dev_servers(
    args: &DevArgs,
    threads: usize,
    log: &LogWriter,
) -> Result<ExitCode, ServerError> {
    let tls = args
        .tls
        .then(|| GeneratedFiles::create_or_reuse(&args.data.join("tls")));
    let tls = tls
        .transpose()
        .map_err(system_error("cannot create the certificates"))?;
    let tls = tls.as_ref();
    let builders = match args.servers() {
        1 => vec![Server::builder().config(dev_config(&args.data, args.port, tls))],
        servers => dev_ensemble(args, servers, tls)?,
    };
    serve(builders, threads, log, |servers| {
        print_greeting(servers, &args.data, tls)
    })
}

/// The settings of a server for development. All four-letter words are allowed, because the console
/// requests statistics from the other members with them.
fn dev_config(data: &Path, port: u16, tls: Option<&GeneratedFiles>) -> Config {
    let mut config = Config::dev(data, port);
    config.admin.is_enabled = true;
    config.admin.trusts_every_caller = true;
    config.admin.console = Some(ConsoleMode::Writable);
    config.admin.port = match port.checked_add(DEV_CONSOLE_OFFSET) {
        _ if port == 0 => 0,
        above => above.unwrap_or_else(|| port - DEV_CONSOLE_OFFSET),
    };
    config.client_port.four_letter_words = FourLetterWords::parse("*");
    if let Some(files) = tls {
        config.use_tls(&files.server_config(), port);
        config.client_port.address = ListenAddress::Nowhere;
    }
    config
}

/// Creates members on loopback. Their ids start at 1. The ports between them change at every start.
fn dev_ensemble(
    args: &DevArgs,
    servers: u16,
    tls: Option<&GeneratedFiles>,
) -> Result<Vec<ServerBuilder>, ServerError> {
    if args.port > u16::MAX - (servers - 1) {
        let message = format!("--port {} is too high for {servers} servers", args.port);
        ServerArgs::command()
            .error(ErrorKind::ValueValidation, message)
            .exit();
    }
    let port = |index| match args.port {
        0 => 0,
        first => first + index,
    };
    let ports: Vec<u16> = (0..servers).map(port).collect();
    let members =
        local_ensemble(&ports).map_err(system_error("cannot open ports between the servers"))?;
    let builder = |(member, port): (LocalMember, u16)| {
        let data = args.data.join(member.membership.id.to_string());
        Server::builder()
            .config(dev_config(&data, port, tls))
            .member(member.membership)
            .peer_listeners(member.listeners)
    };
    Ok(members.into_iter().zip(ports).map(builder).collect())
}

fn print_greeting(servers: &[RunningServer], data: &Path, tls: Option<&GeneratedFiles>) {
    let addresses: Vec<_> = servers
        .iter()
        .map(|server| {
            server
                .secure_addr()
                .unwrap_or(server.local_addr())
                .to_string()
        })
        .collect();
    let list = addresses.join(",");
    let what = match servers.len() {
        1 => "ZooKeeper server at".to_owned(),
        count => format!("ZooKeeper ensemble of {count} servers at"),
    };
    let console = servers.iter().find_map(RunningServer::admin_addr);
    let console = console.map_or_else(String::new, |address| {
        format!("\nWeb console: http://{address}/")
    });
    let [zk, kazoo, rust] = match tls.map(|files| (files.ca.display(), files.client.display())) {
        None => ["".into(), "".into(), format!("connect(\"{list}\")")],
        Some((ca, own)) => [
            format!(" --tls-ca {ca} --tls-cert {own}"),
            format!(", use_ssl=True, ca='{ca}', certfile='{own}', keyfile='{own}'"),
            format!(
                "builder().servers(\"{list}\").java_tls(zk_client::TlsConfig::default()\
                 .trust_store(\"{ca}\").key_store(\"{own}\")).connect()"
            ),
        ],
    };
    let greeting = format!(
        "{what} {list}, data in {}\n\
         Press Ctrl-C to stop. To try it:\n  \
         zk --server {list}{zk} create /a hello\n  \
         python3 -c \"from kazoo.client import KazooClient as K; \
         z = K('{list}'{kazoo}); z.start(); print(z.get_children('/')); z.stop()\"\n  \
         let client = zk_client::Client::{rust}.await?;{console}",
        data.display()
    );
    // The servers run on this thread, so it must not wait for a reader of standard output.
    thread::spawn(move || print_line(io::stdout(), greeting));
}

/// Serves until a signal arrives or a server stops by itself. Returns the exit code. A second
/// signal ends the process at once, and the files on disk are then as after a crash.
fn serve(
    builders: Vec<ServerBuilder>,
    threads: usize,
    log: &LogWriter,
    started: impl FnOnce(&[RunningServer]),
) -> Result<ExitCode, ServerError> {
    raise_file_limit();
    start_memory_thread().map_err(system_error("cannot start a thread"))?;
    let runtime = build_runtime().map_err(system_error("cannot start the runtime"))?;
    let pool = build_connection_pool(threads).map_err(system_error("cannot start a thread"))?;
    let pool_threads = pool.as_ref().map_or(0, |pool| pool.metrics().num_workers());
    info!(threads = 1 + pool_threads, "started the runtime");
    let ended = runtime.block_on(async {
        let mut terminate =
            signal(SignalKind::terminate()).map_err(system_error("cannot wait for signals"))?;
        let mut interrupt =
            signal(SignalKind::interrupt()).map_err(system_error("cannot wait for signals"))?;
        // With this handler, a write beyond the file size limit returns an error. Otherwise the
        // signal would end the process.
        let beyond_limit = SignalKind::from_raw(Signal::XFSZ.as_raw());
        let _beyond_limit =
            signal(beyond_limit).map_err(system_error("cannot wait for signals"))?;
        let mut servers = Vec::new();
        let starting = async {
            for builder in builders {
                let handle = pool.as_ref().map(|pool| pool.handle().clone());
                servers.push(builder.connection_runtime(handle).start().await?);
            }
            Ok::<_, ServerError>(())
        };
        // A start may take long or wait for a port. It can be interrupted at any time, because the
        // files on disk are always consistent.
        tokio::select! {
            started = starting => started?,
            _ = terminate.recv() => return Ok(ExitCode::SUCCESS),
            _ = interrupt.recv() => return Ok(ExitCode::SUCCESS),
        }
        let liveness_checks = servers.iter().map(RunningServer::liveness_check).collect();
        tokio::select! {
            ended = run_until_first_exit(&mut servers, started) => ended?,
            never = systemd::feed_watchdog(liveness_checks) => match never {},
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        info!("stopping; send the signal again to stop at once");
        systemd::notify(&NotifyState::Stopping);
        log.begin_stop();
        let stopping = servers.into_iter().map(RunningServer::shutdown);
        tokio::select! {
            ended = try_join_all(stopping) => ended.map(|_| ExitCode::SUCCESS),
            _ = terminate.recv() => Ok(ExitCode::FAILURE),
            _ = interrupt.recv() => Ok(ExitCode::FAILURE),
        }
    });
    // Do not wait for background work. An interrupted start may still read data, and the look-up of
    // an address takes long if no name server answers.
    for runtime in pool.into_iter().chain([runtime]) {
        runtime.shutdown_background();
    }
    ended
}

/// Starts the thread that returns free memory to the system. The allocator itself does that only
/// while the server works.
fn start_memory_thread() -> io::Result<()> {
    let builder = thread::Builder::new().name("zk-memory".to_owned());
    let thread = builder.spawn(|| {
        loop {
            thread::sleep(MEMORY_RETURN_INTERVAL);
            mimalloc::collect(true);
        }
    });
    thread.map(drop)
}

/// Half of the CPUs. The storage threads and the kernel need the others.
fn default_threads() -> usize {
    let cpus = available_parallelism().map_or(1, NonZeroUsize::get);
    (cpus / 2).max(1)
}

/// The loop, the links between the servers and the first connections share one thread. So a write
/// wakes no thread other than that of the log.
fn build_runtime() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

/// Starts all other threads. They serve the further connections.
fn build_connection_pool(threads: usize) -> io::Result<Option<Runtime>> {
    if threads == 1 {
        return Ok(None);
    }
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(threads - 1);
    builder.thread_name("zk-connections");
    builder.enable_all().build().map(Some)
}

/// Runs servers until the first one stops by itself. An ensemble has started when all its members
/// serve clients.
async fn run_until_first_exit(
    servers: &mut [RunningServer],
    started: impl FnOnce(&[RunningServer]),
) -> Result<(), ServerError> {
    if servers.len() > 1 {
        let serving = servers
            .iter()
            .map(|server| server.wait_until(|status| status.is_serving));
        join_all(serving).await;
    }
    started(servers);
    select_all(servers.iter_mut().map(|server| Box::pin(server.wait())))
        .await
        .0
}
