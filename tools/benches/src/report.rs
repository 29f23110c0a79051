//! Writes `docs/benchmarks.md`, its chart, and the tables of `README.md`.
//!
//! | Placeholder in a template | Replacement |
//! |---|---|
//! | `{NAME}` | a text of the results |
//! | `{PRODUCT KEY}` | one value |
//! | `{servers KEY}`, `{stores KEY}`, `{libraries KEY}` | table cells: all values and ratios |
//! | `{clients KEY}`, `{crates KEY}` | the same for a service's load, and for a busy mutex |
//! | `{stacks KEY}` | the same for a service's load, with the other libraries on Apache's server |

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use procfs::{CpuInfo, Current, Meminfo};

use crate::deployment::{JAVA_OPTIONS_FOR_MEMORY, JAVA_OPTIONS_FOR_SPEED};
use crate::loop_disk::describe_file_system;
use crate::recipes::agents::read_crate_version;
use crate::results::{BenchmarkResults, format_number, to_mib};
use crate::{BenchOptions, chart, etcd, postgres, read_output, repository_root, scratch_directory};

const PAGE: &str = "docs/benchmarks.md";
const PAGE_TEMPLATE: &str = include_str!("report.md.in");
const README_SERVERS_TEMPLATE: &str = "\
| | Apache ZooKeeper {apache_version} | `zk-server` |
|---|---:|---:|
| reads/s | {Apache standalone.read.per_second} | {zk-server standalone.read.per_second} |
| synced writes/s | {Apache standalone.write.per_second} | {zk-server standalone.write.per_second} |
| one write at a time on three servers, ms | {Apache ensemble.serial_write.p50_ms} | \
{zk-server ensemble.serial_write.p50_ms} |
| memory with 1 million znodes, MiB | {Apache memory.filled_mib} | {zk-server memory.filled_mib} |
| restart with them, s | {Apache memory.restart_seconds} | {zk-server memory.restart_seconds} |
";
const README_SERVICE_TEMPLATE: &str = include_str!("recipes/readme.md.in");
const MISSING_VALUE: &str = "–";

/// Records the machine, the commit and the versions. A missing tool ends the run here, early.
pub(crate) fn record_environment(
    options: &BenchOptions,
    results: &mut BenchmarkResults,
) -> Result<()> {
    let mut command = vec!["cargo xtask bench".to_owned()];
    command.extend(std::env::args().skip(1));
    let java = read_output(Command::new("java").arg("--version"))?;
    let script = "import kazoo.version as v; print(v.__version__)";
    let kazoo = read_output(Command::new(zk_tests::python_interpreter()).args(["-c", script]));
    let kazoo = kazoo.context("run `pip install kazoo`, or set ZK_TESTS_PYTHON")?;
    let filter = read_output(Command::new("nft").args(["list", "tables"]));
    filter.context("the packet filter needs root and `apt install nftables`")?;
    for (name, text) in [
        ("machine", describe_machine(options)?.as_str()),
        ("commit", &describe_commit()),
        ("command", &command.join(" ")),
        ("java_version", java.split(' ').nth(1).unwrap_or_default()),
        ("apache_version", &read_jar_version("zookeeper")?),
        ("curator_version", &read_jar_version("curator-recipes")?),
        ("kazoo_version", &kazoo),
        ("etcd_version", &etcd::read_version()?),
        ("postgres_version", &postgres::read_version()?),
        (
            "zookeeper_client_version",
            &read_crate_version("zookeeper-client")?,
        ),
        (
            "graphile_worker_version",
            &read_crate_version("graphile_worker")?,
        ),
        (
            "znodes",
            &format_number(options.scale_count(options.znodes) as f64),
        ),
        ("java_options_for_speed", JAVA_OPTIONS_FOR_SPEED),
        ("java_options_for_memory", JAVA_OPTIONS_FOR_MEMORY),
    ] {
        results.texts.insert(name.to_owned(), text.to_owned());
    }
    Ok(())
}

fn describe_machine(options: &BenchOptions) -> Result<String> {
    Ok(format!(
        "{} cores ({}), {:.0} GiB of memory, Linux, data on {}",
        std::thread::available_parallelism()?,
        CpuInfo::current()?.model_name(0).unwrap_or("unknown model"),
        to_mib(Meminfo::current()?.mem_total) / 1024.0,
        describe_file_system(&options.data_directory)?,
    ))
}

/// Changed documents do not make the commit dirty, because an earlier run writes them.
fn describe_commit() -> String {
    let git = |arguments: &str| {
        let mut git = Command::new("git");
        read_output(
            git.args(arguments.split(' '))
                .current_dir(repository_root()),
        )
    };
    let commit = git("describe --always").unwrap_or_else(|_| "unknown".to_owned());
    let changes = git("diff --name-only HEAD -- :!*.md :!*.svg");
    let is_dirty = changes.is_ok_and(|files| !files.is_empty());
    commit + if is_dirty { "-dirty" } else { "" }
}

/// Debian installs each jar also as `NAME-VERSION.jar`.
fn read_jar_version(name: &str) -> Result<String> {
    let prefix = format!("{name}-");
    let version = fs::read_dir(crate::jars_directory())?.find_map(|entry| {
        let file = entry.ok()?.file_name().into_string().ok()?;
        let version = file.strip_prefix(&prefix)?.strip_suffix(".jar")?;
        Some(version.to_owned()).filter(|version| version.starts_with(char::is_numeric))
    });
    version.with_context(|| format!("{name}.jar is missing: run `apt install lib{name}-java`"))
}

pub(crate) fn write_files(options: &BenchOptions, results: &BenchmarkResults) -> Result<()> {
    let root = create_output_root(options)?;
    let page = root.join(PAGE);
    fs::write(&page, fill_template(PAGE_TEMPLATE, results))?;
    fs::write(page.with_extension("svg"), chart::render_svg(results))?;
    println!("wrote {}", page.display());
    let mut readme = fs::read_to_string(repository_root().join("README.md"))?;
    for (name, template) in [
        ("benchmarks", README_SERVERS_TEMPLATE),
        ("service", README_SERVICE_TEMPLATE),
    ] {
        replace_table(&mut readme, name, &fill_template(template, results))?;
    }
    Ok(fs::write(root.join("README.md"), readme)?)
}

/// The directory that receives `docs`. A partial or quick run leaves the repository's files alone.
fn create_output_root(options: &BenchOptions) -> Result<PathBuf> {
    let root = if options.quick || options.only.is_some() {
        scratch_directory()
    } else {
        repository_root().to_owned()
    };
    fs::create_dir_all(root.join("docs"))?;
    Ok(root)
}

/// Puts `table` between `<!-- NAME -->` and `<!-- /NAME -->`.
fn replace_table(readme: &mut String, name: &str, table: &str) -> Result<()> {
    let opening = format!("<!-- {name} -->");
    let [start, end] = [&opening, &format!("<!-- /{name} -->")].map(|delimiter| {
        let position = readme.find(delimiter);
        position.with_context(|| format!("README.md has no line {delimiter}"))
    });
    readme.replace_range(start?..end?, &format!("{opening}\n\n{table}\n"));
    Ok(())
}

fn fill_template(template: &str, results: &BenchmarkResults) -> String {
    let parts = template.split('{').map(|part| match part.split_once('}') {
        Some((placeholder, rest)) => fill_placeholder(placeholder, results) + rest,
        None => part.to_owned(),
    });
    parts.collect()
}

fn fill_placeholder(placeholder: &str, results: &BenchmarkResults) -> String {
    if let Some(text) = results.texts.get(placeholder) {
        return text.clone();
    }
    let (product, key) = placeholder.split_once(' ').unwrap_or_default();
    let (others, product): (&[&str], _) = match product {
        "servers" => (&["Apache"], "zk-server"),
        "stores" => (&["Apache", "etcd"], "zk-server"),
        "libraries" => (&["Curator", "kazoo"], "zk-recipes"),
        "clients" => (&["Curator", "zookeeper-client"], "zk-recipes"),
        "stacks" => (
            &["Curator-on-Apache", "zookeeper-client-on-Apache"],
            "zk-recipes",
        ),
        "crates" => (&["zookeeper-client"], "zk-recipes"),
        _ => (&[], product),
    };
    let ours = results.value(product, key);
    let others = others.iter().map(|other| results.value(other, key));
    let ratios = others.clone().map(|other| {
        // More is better only for rates.
        let exponent = if key.ends_with("per_second") { 1 } else { -1 };
        Some(format!("{:.1}×", (ours? / other?).powi(exponent)))
    });
    let values = others.chain([ours]).map(|value| value.map(format_number));
    let cells = values.chain(ratios);
    Vec::from_iter(cells.map(|cell| cell.unwrap_or_else(|| MISSING_VALUE.to_owned()))).join(" | ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_above_one_means_that_our_value_is_better() {
        let mut results = BenchmarkResults::new(None);
        for (product, rate, ms) in [("Curator", 500_400.0, 20.0), ("zk-recipes", 1.25e6, 2.0)] {
            results.run_measurement(product, "mutex", |results| {
                results.record_value("per_second", rate);
                results.record_value("ms", ms);
                Ok(())
            });
        }
        let rates = fill_template("| {libraries mutex.per_second} |", &results);
        assert_eq!(rates, "| 500,000 | – | 1,250,000 | 2.5× | – |");
        let times = fill_template("{libraries mutex.ms}, {Curator mutex.ms}", &results);
        assert_eq!(times, "20.0 | – | 2.00 | 10.0× | –, 20.0");
    }
}
