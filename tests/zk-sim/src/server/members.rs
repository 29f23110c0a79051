//! The configuration file of a server. The operator writes it, and the code of `zk-server` reads
//! and rewrites it.

use std::io;
use std::path::Path;

use zk_proto::Zxid;
use zk_proto::quorum::{EnsembleConfig, ServerRole};
use zk_server::config::{Config, ConfigSources};
use zk_storage::{FileSystem, atomic};

use super::SimServer;
use super::disk::StorageFailure;
use crate::plan::{WorldPlan, server_line};

const CONFIG_DIR: &str = "/conf";
const CONFIG_FILE: &str = "zoo.cfg";

impl SimServer {
    /// Reads the configuration. Only the members and the rules of recovery come from it.
    pub(super) fn load_config(
        &self,
        plan: &WorldPlan,
        file_system: &dyn FileSystem,
    ) -> Result<Config, StorageFailure> {
        let path = Path::new(CONFIG_DIR).join(CONFIG_FILE);
        let Some(text) = atomic::read_if_exists(file_system, &path, usize::MAX)? else {
            let members = self.initial_membership(plan.planted_bug, plan.initial_membership());
            return self.write_config(plan, file_system, &members);
        };
        let config = self.parse_config(file_system, &text)?;
        let members = &config.membership.as_ref().ok_or("no members")?.ensemble;
        // In half of the worlds, the operator configures a removed server like a new one, as
        // Apache's server demands.
        if plan.seed % 2 == 1 && !members.servers().contains_key(&self.id) {
            return self.write_config(plan, file_system, members);
        }
        Ok(config)
    }

    /// Configures these members without a version. A server that is not among them observes them.
    fn write_config(
        &self,
        plan: &WorldPlan,
        file_system: &dyn FileSystem,
        members: &EnsembleConfig,
    ) -> Result<Config, StorageFailure> {
        let mut servers = members.servers().clone();
        (servers.entry(self.id)).or_insert_with(|| server_line(self.id, ServerRole::Observer));
        let members = EnsembleConfig::new(servers, members.hierarchy().cloned(), Zxid::ZERO)?;
        let text = format!(
            "dataDir=/data\nstandaloneEnabled=false\ninitLimit={}\nsyncLimit={}\n\
             reconfigEnabled={}\nextendedTypesEnabled={}\n{}",
            plan.init_limit,
            plan.sync_limit,
            plan.has_reconfigs,
            plan.extended_types,
            members.to_string().trim_end_matches("version=0"),
        );
        // Without reconfigs the file never changes, so it need not be on the disk that fails.
        if plan.has_reconfigs {
            let dir = Path::new(CONFIG_DIR);
            file_system.create_dir_all(dir)?;
            atomic::sync_dir(file_system, Path::new("/"))?;
            atomic::replace_file(file_system, dir, CONFIG_FILE, text.as_bytes())?;
        }
        self.parse_config(file_system, text.as_bytes())
    }

    fn parse_config(
        &self,
        file_system: &dyn FileSystem,
        text: &[u8],
    ) -> Result<Config, StorageFailure> {
        let path = Path::new(CONFIG_DIR).join(CONFIG_FILE);
        let sources = ConfigSources {
            path: &path,
            text,
            jvm_flags: &[],
            overrides: &[],
        };
        let read_file = |path: &Path| {
            if path.ends_with("myid") {
                return Ok(Some(self.id.to_string()));
            }
            let content = atomic::read_if_exists(file_system, path, usize::MAX);
            let text = content.map_err(io::Error::other)?.map(String::from_utf8);
            text.transpose().map_err(io::Error::other)
        };
        let mut config = Config::parse(&sources, read_file)?.config;
        config.file = Some(path);
        Ok(config)
    }
}
