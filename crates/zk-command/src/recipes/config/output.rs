//! Prints the values of a configuration in any format, and the reports of its instances.

use std::io::{self, Write};
use std::time::SystemTime;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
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

/// A published or the staged value in one line.
#[derive(Debug, Serialize)]
pub(super) struct HistoryRow {
    #[serde(flatten)]
    label: RowLabel,
    time_ms: i64,
    #[serde(flatten)]
    field: ValueField,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum RowLabel {
    Number(i32),
    StagedShare(f64),
}

impl HistoryRow {
    pub(super) fn published(revision: &Revision<Bytes>) -> Self {
        let label = RowLabel::Number(revision.number);
        Self::new(label, revision.time, &revision.data)
    }

    pub(super) fn staged(staged: &StagedRevision<Bytes>) -> Self {
        let label = RowLabel::StagedShare(staged.share);
        Self::new(label, staged.time, &staged.data)
    }

    fn new(label: RowLabel, time: SystemTime, data: &[u8]) -> Self {
        Self {
            label,
            time_ms: to_unix_ms(time),
            field: ValueField::new(data),
        }
    }
}

impl Printable for HistoryRow {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        match self.label {
            RowLabel::Number(number) => write!(out, "{number}")?,
            RowLabel::StagedShare(share) => write!(out, "staged {share}")?,
        }
        let date = format_date(self.time_ms);
        match &self.field {
            ValueField::Value(json) => writeln!(out, "\t{date}\t{json}"),
            ValueField::ValueBase64(text) => writeln!(out, "\t{date}\tbase64 {text}"),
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
        let count = self.instances.len();
        let revisions = self.instances.iter().filter_map(|one| one.revision);
        match revisions.filter(|revision| revision.is_staged).count() {
            0 => writeln!(out, "{count} of {count} instances use the published value"),
            staged => writeln!(out, "{staged} of {count} instances use the staged value"),
        }
    }
}

#[derive(Debug, Serialize)]
pub(super) struct StatusOutput<'a> {
    config: &'a str,
    staged_share: Option<f64>,
    instances: Vec<InstanceReport>,
}

impl<'a> StatusOutput<'a> {
    pub(super) fn new(
        config: &'a str,
        staged: Option<&StagedRevision<Bytes>>,
        instances: Vec<InstanceReport>,
    ) -> Self {
        Self {
            config,
            staged_share: staged.map(|staged| staged.share),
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
        if let Some(share) = self.staged_share {
            write!(out, "; a value is staged for a share of {share}")?;
        }
        writeln!(out)?;
        for instance in &self.instances {
            let revision = instance.revision.map(|revision| revision.to_string());
            let revision = revision.as_deref().unwrap_or("no value");
            write!(out, "{}\t{revision}", Escaped(&instance.name))?;
            match &instance.rejection {
                _ if !instance.is_current => writeln!(out, "\thas not seen the last change")?,
                Some(reason) => writeln!(out, "\trejects the newest value: {}", Escaped(reason))?,
                None => writeln!(out)?,
            }
        }
        Ok(())
    }
}
