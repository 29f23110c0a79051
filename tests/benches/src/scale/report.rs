//! Collects the results of several runs, and writes their section of `docs/benchmarks.md`.
//!
//! | Placeholder in the template | Replacement |
//! |---|---|
//! | `{PRODUCT MEASUREMENT.KEY}` | one value |
//! | `{trees MEASUREMENT.KEY}` | table cells: one value for each server and size of a tree |
//! | `{tree_header}` | the first two lines of a table with such cells |
//! | `{environments}` | a list of the machines and commits of the values |

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use anyhow::Result;
use zk_tests::ServerKind;

use crate::report::{
    MISSING_VALUE, describe_commit, describe_machine, replace_placeholders, replace_section,
};
use crate::results::{BenchmarkResults, format_number};
use crate::{BenchOptions, repository_root, scratch_directory};

const TEMPLATE: &str = include_str!("report.md.in");
const RECORD_FILE: &str = "tests/benches/scale.json";
const ENVIRONMENT_KEY: &str = "environment";

/// The cells of the report by measurement and key, such as `zk-server read` and `cpu_micros`.
#[derive(Debug, Default)]
struct ScaleRecord(BTreeMap<String, BTreeMap<String, String>>);

/// The product of the measurements with a tree.
pub(super) fn column_name(kind: ServerKind, znodes: usize) -> String {
    match kind {
        ServerKind::Ours => format!("zk-server tree-{znodes}"),
        ServerKind::Apache => format!("Apache tree-{znodes}"),
    }
}

pub(super) fn describe_environment(options: &BenchOptions) -> Result<String> {
    let machine = describe_machine(options)?;
    Ok(format!("Commit `{}` on {machine}", describe_commit()))
}

/// The section with the recorded results, for a run of the other benchmarks.
pub(crate) fn render_recorded_section() -> Result<String> {
    Ok(ScaleRecord::read()?.render_section())
}

pub(super) fn write_files(
    results: &BenchmarkResults,
    environment: &str,
    is_recorded: bool,
) -> Result<()> {
    let measured = ScaleRecord::from_results(results, environment);
    let (page, text) = if is_recorded {
        let mut record = ScaleRecord::read()?;
        record.0.extend(measured.0);
        let json = serde_json::to_string_pretty(&record.0)? + "\n";
        fs::write(repository_root().join(RECORD_FILE), json)?;
        let page = repository_root().join("docs/benchmarks.md");
        let text = replace_section(&page, "scale", &record.render_section())?;
        (page, text)
    } else {
        fs::create_dir_all(scratch_directory())?;
        (
            scratch_directory().join("scale.md"),
            measured.render_section(),
        )
    };
    fs::write(&page, text)?;
    println!("wrote {}", page.display());
    Ok(())
}

impl ScaleRecord {
    fn read() -> Result<Self> {
        let json = fs::read(repository_root().join(RECORD_FILE))?;
        Ok(Self(serde_json::from_slice(&json)?))
    }

    fn from_results(results: &BenchmarkResults, environment: &str) -> Self {
        let values = results.values.iter();
        let numbers = values.map(|(name, value)| (name.clone(), format_number(*value)));
        let mut record = Self::default();
        for (name, cell) in numbers.chain(results.texts.clone()) {
            let (measurement, key) = name.split_once('.').unwrap_or_default();
            let cells = record.0.entry(measurement.to_owned()).or_default();
            cells.insert(key.to_owned(), cell);
            cells.insert(ENVIRONMENT_KEY.to_owned(), environment.to_owned());
        }
        record
    }

    fn render_section(&self) -> String {
        replace_placeholders(TEMPLATE, |placeholder| match placeholder {
            "environments" => self.render_environments(),
            "tree_header" => self.render_tree_header(),
            _ => match placeholder.strip_prefix("trees ") {
                Some(name) => self.render_tree_cells(name),
                None => self.cell(placeholder).to_owned(),
            },
        })
    }

    fn render_environments(&self) -> String {
        let environments = self
            .0
            .values()
            .filter_map(|cells| cells.get(ENVIRONMENT_KEY));
        let distinct = BTreeSet::from_iter(environments).into_iter();
        Vec::from_iter(distinct.map(|environment| format!("- {environment}."))).join("\n")
    }

    fn render_tree_header(&self) -> String {
        let columns = self.tree_columns();
        let mut header = "| |".to_owned();
        for (znodes, product) in &columns {
            header += &format!(" {product}, {} million |", *znodes as f64 / 1e6);
        }
        header + "\n|---|" + &"---:|".repeat(columns.len())
    }

    fn render_tree_cells(&self, name: &str) -> String {
        let columns = self.tree_columns().into_iter();
        let cells =
            columns.map(|(znodes, product)| self.cell(&format!("{product} tree-{znodes} {name}")));
        Vec::from_iter(cells).join(" | ")
    }

    /// The size and the product of each [column](column_name), in the order of the sizes.
    fn tree_columns(&self) -> BTreeSet<(usize, &str)> {
        let columns = self.0.keys().filter_map(|measurement| {
            let (product, rest) = measurement.split_once(" tree-")?;
            Some((rest.split_once(' ')?.0.parse().ok()?, product))
        });
        columns.collect()
    }

    fn cell(&self, name: &str) -> &str {
        let (measurement, key) = name.split_once('.').unwrap_or_default();
        let cell = self.0.get(measurement).and_then(|cells| cells.get(key));
        cell.map_or(MISSING_VALUE, String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_columns_of_trees_are_in_the_order_of_their_sizes() {
        let mut results = BenchmarkResults::new(None);
        for (kind, znodes, measurement) in [
            (ServerKind::Ours, 10_000_000, "load"),
            (ServerKind::Ours, 3_000_000, "load"),
            (ServerKind::Apache, 3_000_000, "join"),
        ] {
            results.run_measurement(&column_name(kind, znodes), measurement, |results| {
                results.record_value("seconds", znodes as f64 / 1e6);
                Ok(())
            });
        }
        let record = ScaleRecord::from_results(&results, "here");
        assert_eq!(
            record.render_tree_header(),
            "| | Apache, 3 million | zk-server, 3 million | zk-server, 10 million |\n\
             |---|---:|---:|---:|"
        );
        assert_eq!(record.render_tree_cells("load.seconds"), "– | 3.00 | 10.0");
        assert_eq!(record.render_environments(), "- here.");
    }
}
