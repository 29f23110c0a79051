//! Prints the values of a configuration in any format, and the reports of its instances.

use std::collections::BTreeSet;
use std::io::{self, Write};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use zk_recipes::__private::MergedValue;
use zk_recipes::config::{InstanceReport, Revision, RevisionId, StagedRevision};

use crate::output::{Escaped, Printable, format_date, to_json_line, to_unix_ms};

/// A value in a JSON document, or in one field of a row.
#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum ValueField {
    /// JSON, or any other text as a string.
    Value(Box<RawValue>),
    ValueBase64(String),
}

impl ValueField {
    fn new(data: &[u8]) -> Self {
        match str::from_utf8(data) {
            Ok(text) => Self::Value(to_json_line(text)),
            Err(_) => Self::ValueBase64(BASE64_STANDARD.encode(data)),
        }
    }
}

/// A whole value.
#[derive(Debug)]
pub(super) struct ValueOutput<'a>(pub(super) &'a [u8]);

impl Serialize for ValueOutput<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match ValueField::new(self.0) {
            ValueField::Value(json) => json.serialize(out),
            field @ ValueField::ValueBase64(_) => field.serialize(out),
        }
    }
}

impl Printable for ValueOutput<'_> {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        if let Ok(json) = serde_json::from_slice::<&RawValue>(self.0) {
            return writeln!(out, "{}", to_json_line(json.get()));
        }
        out.write_all(self.0.strip_suffix(b"\n").unwrap_or(self.0))?;
        writeln!(out)
    }

    /// A file that `set --raw` has stored comes back unchanged, if it is binary or has whole lines.
    fn write_for_pipe(&self, out: &mut dyn Write) -> io::Result<()> {
        match str::from_utf8(self.0) {
            Ok(text) if !text.contains('\0') => self.write_text(out),
            _ => out.write_all(self.0),
        }
    }
}

/// The published value, if there is one, with the id for `set --if-revision`.
#[derive(Debug, Serialize)]
pub(super) struct RevisionOutput<'a> {
    revision: String,
    #[serde(flatten)]
    field: ValueField,
    #[serde(skip)]
    value: ValueOutput<'a>,
}

impl<'a> RevisionOutput<'a> {
    pub(super) fn new(revision: RevisionId, data: Option<&'a [u8]>) -> Self {
        Self {
            revision: revision.to_string(),
            field: ValueField::new(data.unwrap_or(b"null")),
            value: ValueOutput(data.unwrap_or_default()),
        }
    }
}

impl Printable for RevisionOutput<'_> {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        write!(out, "{}\t", self.revision)?;
        self.value.write_text(out)
    }

    fn write_for_pipe(&self, out: &mut dyn Write) -> io::Result<()> {
        write!(out, "{}\t", self.revision)?;
        self.value.write_for_pipe(out)
    }
}

/// The value of several layers, and the layer of each field.
#[derive(Debug, Serialize)]
pub(super) struct MergedOutput<'a> {
    value: Box<RawValue>,
    /// The path of the layer by the JSON pointer of each field.
    #[serde(serialize_with = "serialize_pairs")]
    sources: Vec<(String, &'a str)>,
}

impl<'a> MergedOutput<'a> {
    pub(super) fn new(merged: &MergedValue<'a>) -> Self {
        let json = serde_json::to_string(merged).expect("the parts are valid JSON");
        Self {
            value: to_json_line(&json),
            sources: merged.sources(),
        }
    }
}

fn serialize_pairs<S: Serializer>(pairs: &[(String, &str)], out: S) -> Result<S::Ok, S::Error> {
    out.collect_map(pairs.iter().map(|(key, value)| (key, value)))
}

impl Printable for MergedOutput<'_> {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", self.value)?;
        for (pointer, layer) in &self.sources {
            writeln!(out, "{}\t{}", Escaped(pointer), Escaped(layer))?;
        }
        Ok(())
    }
}

/// The facts about a published or the staged value.
#[derive(Debug, Serialize)]
struct ChangeSummary {
    #[serde(flatten)]
    label: RowLabel,
    time_ms: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    author: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum RowLabel {
    Published {
        number: i32,
    },
    Staged {
        staged_share: f64,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        canaries: Vec<String>,
    },
}

impl ChangeSummary {
    fn of_published(revision: &Revision<Bytes>) -> Self {
        Self {
            label: RowLabel::Published {
                number: revision.number,
            },
            time_ms: to_unix_ms(revision.time),
            author: revision.author.clone(),
            message: revision.message.clone(),
        }
    }

    fn of_staged(staged: &StagedRevision<Bytes>) -> Self {
        Self {
            label: RowLabel::Staged {
                staged_share: staged.share,
                canaries: staged.canaries.clone(),
            },
            time_ms: to_unix_ms(staged.time),
            author: staged.author.clone(),
            message: staged.message.clone(),
        }
    }

    /// Writes a line for `status`, unless the change has neither an author nor a message.
    fn write_note(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.author.is_none() && self.message.is_none() {
            return Ok(());
        }
        match &self.label {
            RowLabel::Published { number } => write!(out, "revision {number} was published")?,
            RowLabel::Staged { .. } => write!(out, "the value was staged")?,
        }
        if let Some(author) = &self.author {
            write!(out, " by {}", Escaped(author))?;
        }
        write!(out, " on {}", format_date(self.time_ms))?;
        match &self.message {
            Some(message) => writeln!(out, ": {}", Escaped(message)),
            None => writeln!(out),
        }
    }
}

/// Names the instances that get a staged value.
pub(super) fn describe_canaries(share: f64, canaries: &[String]) -> String {
    match canaries {
        [] => format!("a share of {share}"),
        _ => Escaped(canaries.join(", ")).to_string(),
    }
}

/// A published or the staged value in one line.
#[derive(Debug, Serialize)]
pub(super) struct HistoryRow {
    #[serde(flatten)]
    change: ChangeSummary,
    #[serde(flatten)]
    field: ValueField,
}

impl HistoryRow {
    pub(super) fn published(revision: &Revision<Bytes>) -> Self {
        Self {
            change: ChangeSummary::of_published(revision),
            field: ValueField::new(&revision.data),
        }
    }

    pub(super) fn staged(staged: &StagedRevision<Bytes>) -> Self {
        Self {
            change: ChangeSummary::of_staged(staged),
            field: ValueField::new(&staged.data),
        }
    }
}

impl Printable for HistoryRow {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let ChangeSummary {
            label,
            time_ms,
            author,
            message,
        } = &self.change;
        match label {
            RowLabel::Published { number } => write!(out, "{number}")?,
            RowLabel::Staged {
                staged_share,
                canaries,
            } if canaries.is_empty() => {
                write!(out, "staged {staged_share}")?;
            }
            RowLabel::Staged { canaries, .. } => {
                write!(out, "staged {}", Escaped(canaries.join(",")))?;
            }
        }
        let date = format_date(*time_ms);
        match &self.field {
            ValueField::Value(json) => write!(out, "\t{date}\t{json}")?,
            ValueField::ValueBase64(text) => write!(out, "\t{date}\tbase64 {text}")?,
        }
        if author.is_some() || message.is_some() {
            write!(out, "\t{}", Escaped(author.as_deref().unwrap_or_default()))?;
        }
        match message {
            Some(message) => writeln!(out, "\t{}", Escaped(message)),
            None => writeln!(out),
        }
    }
}

/// The result of a wait that has succeeded.
#[derive(Debug, Serialize)]
pub(super) struct RolloutOutput<'a> {
    config: &'a str,
    instances: Vec<InstanceReport>,
}

impl<'a> RolloutOutput<'a> {
    pub(super) const fn new(config: &'a str, instances: Vec<InstanceReport>) -> Self {
        Self { config, instances }
    }
}

impl Printable for RolloutOutput<'_> {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let is_canary = |one: &&InstanceReport| one.revision.is_some_and(|used| used.is_staged);
        let mut users = Vec::from_iter(self.instances.iter().filter(is_canary));
        let mut kind = "staged";
        if users.is_empty() {
            users.extend(&self.instances);
            kind = "published";
        }
        let count = self.instances.len();
        writeln!(
            out,
            "{} of {count} instances use the {kind} value",
            users.len()
        )?;

        users.retain(|one| !one.is_confirmed);
        if !users.is_empty() {
            let names = Vec::from_iter(users.iter().map(|one| one.name.as_str())).join(", ");
            writeln!(
                out,
                "unconfirmed, because they are older than 0.3.0: {}",
                Escaped(names)
            )?;
        }
        Ok(())
    }
}

#[derive(Debug, Serialize)]
pub(super) struct StatusOutput<'a> {
    config: &'a str,
    staged_share: Option<f64>,
    published: Option<ChangeSummary>,
    staged: Option<ChangeSummary>,
    instances: Vec<InstanceReport>,
}

impl<'a> StatusOutput<'a> {
    pub(super) fn new(
        config: &'a str,
        published: Option<&Revision<Bytes>>,
        staged: Option<&StagedRevision<Bytes>>,
        instances: Vec<InstanceReport>,
    ) -> Self {
        Self {
            config,
            staged_share: staged.map(|staged| staged.share),
            published: published.map(ChangeSummary::of_published),
            staged: staged.map(ChangeSummary::of_staged),
            instances,
        }
    }
}

impl Printable for StatusOutput<'_> {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let count = self.instances.len();
        let current = self.instances.iter().filter(|one| one.is_current).count();
        match count {
            0 => write!(out, "no instance reports; each needs the option report_as")?,
            _ => write!(
                out,
                "{current} of {count} instances have seen the last change"
            )?,
        }
        if let Some(staged) = &self.staged
            && let RowLabel::Staged {
                staged_share,
                canaries,
            } = &staged.label
        {
            let all = describe_canaries(*staged_share, canaries);
            write!(out, "; a value is staged for {all}")?;
            let names = BTreeSet::from_iter(self.instances.iter().map(|one| &one.name));
            for canary in canaries.iter().filter(|canary| !names.contains(canary)) {
                write!(out, "; {} has no report", Escaped(canary))?;
            }
        }
        writeln!(out)?;
        for change in self.published.iter().chain(&self.staged) {
            change.write_note(out)?;
        }
        for instance in &self.instances {
            let revision = instance.revision.map(|revision| revision.to_string());
            let revision = revision.as_deref().unwrap_or("no value");
            write!(out, "{}\t{revision}", Escaped(&instance.name))?;
            match &instance.rejection {
                _ if !instance.is_current => writeln!(out, "\thas not seen the last change")?,
                Some(reason) => writeln!(out, "\trejects the newest value: {}", Escaped(reason))?,
                None if !instance.is_confirmed => writeln!(out, "\tunconfirmed")?,
                None => writeln!(out)?,
            }
        }
        Ok(())
    }
}
