//! A service that follows its configuration while it runs.

use std::path::PathBuf;

use zk_client::Client;
use zk_recipes::Config;
use zk_recipes::config::ConfigOptions;

use crate::SETTINGS_PATH;
use crate::settings::Settings;

/// The start of the line that the service prints when its settings change.
pub(crate) const SETTINGS_LINE_PREFIX: &str = "uses";

/// Follows the settings until the process is killed. `file` stores the last valid settings. So the
/// service can start while no server is reachable.
pub(crate) async fn run(servers: &str, file: PathBuf) -> anyhow::Result<()> {
    // `Config` logs the reason when it rejects settings.
    zk_examples::print_warnings();
    let zk = Client::builder().servers(servers).connect_in_background()?;
    let options = ConfigOptions::default().file(file);
    let config = Config::with_options(&zk, SETTINGS_PATH, options.check(Settings::validate));
    let mut values = config.values();
    while let Some(settings) = values.next().await {
        println!("{SETTINGS_LINE_PREFIX} {}", settings?);
    }
    Ok(())
}
