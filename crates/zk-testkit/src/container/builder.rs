//! Settings of an ensemble in containers.

use super::image::{DEFAULT_NAME, DEFAULT_TAG};
use super::owner::OwnerId;
use super::{Ensemble, Error, SharedEnsemble};

/// The super user that lets all clients change the members.
pub(super) const SUPER_LOGIN: &str = "super:test";
const SUPER_DIGEST_LINE: &str =
    "DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=";

/// The settings of an [`Ensemble`]. Made by [`Ensemble::builder`].
#[derive(Debug, Clone, Hash)]
pub struct Builder {
    pub(super) server_count: u8,
    pub(super) image: ImageName,
    pub(super) tools_image: ImageName,
    pub(super) config_lines: Vec<String>,
    pub(super) env: Vec<(String, String)>,
}

impl Default for Builder {
    fn default() -> Self {
        Self {
            server_count: 3,
            image: ImageName::new(DEFAULT_NAME, DEFAULT_TAG),
            tools_image: ImageName::new("busybox", "latest"),
            config_lines: Vec::new(),
            env: Vec::new(),
        }
    }
}

impl Builder {
    /// The number of servers, 3 by default.
    #[must_use]
    pub const fn servers(mut self, servers: u8) -> Self {
        self.server_count = servers;
        self
    }

    /// The image of the servers: `zookeeper` with the tag `3.9` by default, or any other with the
    /// same variables and paths.
    #[must_use]
    pub fn image(mut self, name: &str, tag: &str) -> Self {
        self.image = ImageName::new(name, tag);
        self
    }

    /// The image that [`drop_packets_to`](super::Container::drop_packets_to) uses to change a
    /// container's network, `busybox` by default. It needs the tools `sh`, `arp` and `ip`.
    #[must_use]
    pub fn network_tools_image(mut self, name: &str, tag: &str) -> Self {
        self.tools_image = ImageName::new(name, tag);
        self
    }

    /// Adds a line to `zoo.cfg`, such as `reconfigEnabled=true`. It must not contain blanks.
    ///
    /// With that line, each client may call `reconfig`. If your lines or variables configure
    /// authentication, such as a `superDigest`, only the super user may, as in production.
    #[must_use]
    pub fn config_line(mut self, line: &str) -> Self {
        self.config_lines.push(line.to_owned());
        self
    }

    /// Sets an environment variable of the servers, such as `JVMFLAGS`.
    #[must_use]
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.env.retain(|(earlier, _)| earlier != name);
        self.env.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Starts the ensemble, and returns when all servers serve clients.
    ///
    /// # Errors
    /// [`Error::Docker`], [`Error::NoFreePort`], [`Error::Exited`] if a server refuses its
    /// settings, and [`Error::NotServing`] after a minute.
    ///
    /// # Cancel safety
    /// Dropping the future removes the containers. That blocks for a few seconds.
    pub async fn start(self) -> Result<Ensemble, Error> {
        Ensemble::start(self, OwnerId::random()).await
    }

    /// Creates a new root on the ensemble that all tests with these settings share, also across
    /// processes. The first test starts it, and it is removed about 10 s after the last process
    /// that has used it. Its servers do not sync their logs, and delete empty containers at once.
    ///
    /// # Errors
    /// As [`start`](Self::start), and [`Error::Io`].
    ///
    /// # Cancel safety
    /// As [`start`](Self::start). The next test then starts the ensemble.
    pub async fn start_shared(self) -> Result<SharedEnsemble, Error> {
        SharedEnsemble::start(self, "test").await
    }

    /// Adds flags before those of the test, which so take precedence.
    pub(super) fn with_jvm_flags(self, flags: &str) -> Self {
        const NAME: &str = "SERVER_JVMFLAGS";
        let own_flags = self.env.iter().find(|(name, _)| name == NAME);
        let own_flags = own_flags.map_or("", |(_, value)| value);
        let value = format!("{flags} {own_flags}");
        self.env(NAME, &value)
    }

    pub(super) fn opens_reconfig(&self) -> bool {
        let variables = self.env.iter().map(|(_, value)| value);
        let mut settings = self.config_lines.iter().chain(variables);
        let has_reconfig = self
            .config_lines
            .iter()
            .any(|line| line == "reconfigEnabled=true");
        let replaces_lines = self.env.iter().any(|(name, _)| name == "ZOO_CFG_EXTRA");
        has_reconfig
            && !replaces_lines
            && !settings.any(|text| text.to_lowercase().contains("auth"))
    }

    /// The value of `ZOO_CFG_EXTRA`.
    pub(super) fn extra_config(&self) -> String {
        let lines = self.config_lines.iter().map(String::as_str);
        let super_user = self.opens_reconfig().then_some(SUPER_DIGEST_LINE);
        Vec::from_iter(lines.chain(super_user)).join(" ")
    }
}

#[derive(Debug, Clone, Hash)]
pub(super) struct ImageName {
    pub(super) name: String,
    pub(super) tag: String,
}

impl ImageName {
    pub(super) fn new(name: &str, tag: &str) -> Self {
        let (name, tag) = (name.to_owned(), tag.to_owned());
        Self { name, tag }
    }
}
