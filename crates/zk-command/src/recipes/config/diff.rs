//! Compares two values of a configuration, line by line.

use std::io::{self, Write};
use std::time::Duration;

use bytes::Bytes;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use similar::TextDiff;
use zk_recipes::__private::parse_fields;
use zk_recipes::config::Revision;

use super::RawStore;
use crate::error::{CliError, Result};
use crate::output::{Printable, escape_lines};

/// After this time, the result is still a correct diff, but may not be the shortest one.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(2);

/// JSON that is nested more deeply stays in one line.
const INDENTED_LEVELS_MAX: usize = 32;

#[derive(Debug, Serialize)]
pub(super) struct DiffOutput {
    old: String,
    new: String,
    /// In the unified format. It is empty if the values are the same.
    diff: String,
}

impl Printable for DiffOutput {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(self.diff.as_bytes())
    }
}

/// One side of a comparison.
struct LabelledValue {
    label: String,
    data: Bytes,
}

impl LabelledValue {
    fn of_revision(revision: &Revision<Bytes>) -> Self {
        Self {
            label: format!("revision {}", revision.number),
            data: revision.data.clone(),
        }
    }
}

/// Compares the revisions with these numbers. The help of `zk config diff` has the defaults.
pub(super) async fn compare(
    store: &RawStore,
    old: Option<i32>,
    new: Option<i32>,
) -> Result<DiffOutput> {
    let published = LabelledValue {
        label: "published".to_owned(),
        data: store.get().await?.unwrap_or_default(),
    };
    if old.is_none()
        && let Some(staged) = store.staged().await?
    {
        let label = "staged".to_owned();
        let data = staged.data;
        return Ok(compare_values(published, LabelledValue { label, data }));
    }

    let history = store.history().await?;
    let find = |number| {
        let revision = history.iter().find(|revision| revision.number == number);
        let missing = || CliError::InvalidData(format!("the history has no revision {number}"));
        revision.map(LabelledValue::of_revision).ok_or_else(missing)
    };
    let old = match old {
        Some(number) => find(number)?,
        None => find_previous(&history, &published.data)?,
    };
    let new = new.map_or(Ok(published), find)?;
    Ok(compare_values(old, new))
}

/// The newest revision is the previous one if the history lacks the published value.
fn find_previous(history: &[Revision<Bytes>], published: &Bytes) -> Result<LabelledValue> {
    let earlier = match history {
        [earlier @ .., newest] if newest.data == published => earlier,
        all => all,
    };
    let missing = "nothing to compare: no value is staged, and there is no earlier revision";
    let previous = earlier.last().map(LabelledValue::of_revision);
    previous.ok_or_else(|| CliError::InvalidData(missing.to_owned()))
}

fn compare_values(old: LabelledValue, new: LabelledValue) -> DiffOutput {
    let old_text = to_lines(&old.data);
    let new_text = to_lines(&new.data);
    let mut config = TextDiff::configure();
    let diff = config
        .timeout(SEARCH_TIME_MAX)
        .diff_lines(&old_text, &new_text);
    let mut diff = diff.unified_diff();
    DiffOutput {
        diff: diff.header(&old.label, &new.label).to_string(),
        old: old.label,
        new: new.label,
    }
}

/// Gives each field of JSON a line of its own, in the order of the names.
fn to_lines(data: &[u8]) -> String {
    let indented = serde_json::from_slice(data)
        .and_then(|json| serde_json::to_string_pretty(&IndentedJson { json, level: 0 }));
    let mut text = indented.unwrap_or_else(|_| escape_lines(data));
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    text
}

/// JSON whose numbers keep their digits. A `Value` would round them, and hide a difference.
struct IndentedJson<'a> {
    json: &'a RawValue,
    level: usize,
}

impl Serialize for IndentedJson<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> std::result::Result<S::Ok, S::Error> {
        let text = self.json.get();
        let level = self.level + 1;
        let indent = |json| Self { json, level };
        if level > INDENTED_LEVELS_MAX {
            self.json.serialize(out)
        } else if let Ok(mut fields) = parse_fields(self.json) {
            // A repeated key keeps each of its lines.
            fields.sort_by(|(left, _), (right, _)| left.cmp(right));
            out.collect_map(fields.into_iter().map(|(name, json)| (name, indent(json))))
        } else if let Ok(elements) = serde_json::from_str::<Vec<_>>(text) {
            out.collect_seq(elements.into_iter().map(indent))
        } else {
            self.json.serialize(out)
        }
    }
}
