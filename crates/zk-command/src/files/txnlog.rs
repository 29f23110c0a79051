//! Prints and verifies transaction logs.

use std::io::{self, Write};
use std::path::PathBuf;

use clap::Args;
use serde::Serialize;
use serde_json::{Value, json};
use zk_proto::{Acl, CreateTxn, OpCode, Txn, TxnRecord};
use zk_storage::{RealFileSystem, TxnLogItem, TxnLogReader};

use super::{corrupt_file_error, unreadable_file_error};
use crate::error::Result;
use crate::output::{AclEntry, HexId, JsonData, Printable, Printer, format_date};

/// Options of `txnlog`.
#[derive(Debug, Args)]
pub(crate) struct TxnlogArgs {
    /// Only check the file and print a summary
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// The file, such as version-2/log.1
    pub(crate) file: PathBuf,
}

/// Prints every transaction, and reports whether the file is intact.
pub(crate) fn print(args: &TxnlogArgs, out: Printer) -> Result {
    let file = &args.file;
    let reader = TxnLogReader::open(&RealFileSystem, file).map_err(unreadable_file_error)?;
    let mut summary = TxnLogSummary::default();
    let mut corruptions = Vec::new();
    for item in reader {
        match item.map_err(unreadable_file_error)? {
            TxnLogItem::Header(_) => {}
            TxnLogItem::Txn {
                offset,
                record: Ok(record),
                ..
            } => {
                summary.count_txn(&record);
                if !args.quiet {
                    out.print(&TxnLine::new(offset, &record))?;
                }
            }
            TxnLogItem::Txn {
                offset,
                record: Err(error),
                ..
            } => corruptions.push(format!("offset {offset}: {error}")),
            TxnLogItem::Corruption {
                offset,
                bytes,
                what,
                is_torn_write,
            } => {
                let cause = if is_torn_write {
                    "; a crash can leave this, and the server cuts it off"
                } else {
                    ""
                };
                corruptions.push(format!("offset {offset}: {what}, {bytes} bytes{cause}"));
            }
            TxnLogItem::End { offset, zeros } => {
                summary.bytes = offset;
                summary.zeros = zeros;
            }
        }
    }
    out.print(&summary)?;
    match corruptions.as_slice() {
        [] => Ok(()),
        corruptions => Err(corrupt_file_error(
            file,
            format!("corrupt at {}", corruptions.join("; ")),
        )),
    }
}

/// The content of a log in numbers.
#[derive(Debug, Default, Serialize)]
struct TxnLogSummary {
    transactions: u64,
    first_zxid: Option<HexId>,
    last_zxid: Option<HexId>,
    bytes: u64,
    zeros: u64,
}

impl TxnLogSummary {
    fn count_txn(&mut self, record: &TxnRecord) {
        let zxid = HexId(record.header.zxid.0);
        self.transactions += 1;
        self.first_zxid.get_or_insert(zxid);
        self.last_zxid = Some(zxid);
    }
}

impl Printable for TxnLogSummary {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        write!(out, "{} transactions", self.transactions)?;
        if let (Some(first), Some(last)) = (self.first_zxid, self.last_zxid) {
            write!(out, ", zxid {first} to {last}")?;
        }
        writeln!(out, ", {} bytes and {} zeros", self.bytes, self.zeros)
    }
}

/// A transaction.
#[derive(Debug, Serialize)]
struct TxnLine {
    offset: u64,
    zxid: HexId,
    time: i64,
    session: HexId,
    cxid: i32,
    op: &'static str,
    txn: Value,
    /// Text, because a digest can exceed 2^53.
    #[serde(skip_serializing_if = "Option::is_none")]
    digest: Option<String>,
    #[serde(skip)]
    text: String,
}

impl TxnLine {
    fn new(offset: u64, record: &TxnRecord) -> Self {
        let header = &record.header;
        let (txn, text) = describe_txn(header.op, &record.txn);
        Self {
            offset,
            zxid: HexId(header.zxid.0),
            time: header.time_ms,
            session: HexId(header.session.0),
            cxid: header.cxid.0,
            op: header.op.name(),
            txn,
            digest: record.digest.map(|digest| digest.tree_digest.to_string()),
            text,
        }
    }
}

impl Printable for TxnLine {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        write!(
            out,
            "{} session {} cxid {:#x} zxid {} {}",
            format_date(self.time),
            self.session,
            self.cxid,
            self.zxid,
            self.text
        )?;
        match &self.digest {
            Some(digest) => writeln!(out, " digest {digest}"),
            None => writeln!(out),
        }
    }
}

/// Adds a field to a JSON object.
fn with_field(mut json: Value, field: &str, value: impl Into<Value>) -> Value {
    if let Value::Object(fields) = &mut json {
        fields.insert(field.to_owned(), value.into());
    }
    json
}

/// Describes a transaction as JSON and as text.
fn describe_txn(op: OpCode, txn: &Txn) -> (Value, String) {
    let name = op.name();
    match txn {
        Txn::Create(CreateTxn {
            path,
            data,
            acl,
            ephemeral,
            parent_cversion,
        }) => {
            let json = create_txn_json(path, data.as_deref(), acl, *parent_cversion);
            let json = with_field(json, "ephemeral", *ephemeral);
            let kind = if *ephemeral { " ephemeral" } else { "" };
            (
                json,
                format!(
                    "{name} {path:?} {}{kind}",
                    format_data_length(data.as_deref())
                ),
            )
        }
        Txn::CreateContainer {
            path,
            data,
            acl,
            parent_cversion,
        } => (
            create_txn_json(path, data.as_deref(), acl, *parent_cversion),
            format!("{name} {path:?} {}", format_data_length(data.as_deref())),
        ),
        Txn::CreateTtl {
            path,
            data,
            acl,
            parent_cversion,
            ttl_ms,
        } => {
            let json = create_txn_json(path, data.as_deref(), acl, *parent_cversion);
            let json = with_field(json, "ttl_ms", *ttl_ms);
            let text = format!(
                "{name} {path:?} {} ttl {ttl_ms} ms",
                format_data_length(data.as_deref())
            );
            (json, text)
        }
        Txn::Delete { path } => (json!({ "path": path }), format!("{name} {path:?}")),
        Txn::SetData {
            path,
            data,
            version,
        } => (
            with_data(json!({ "path": path, "version": version }), data.as_deref()),
            format!(
                "{name} {path:?} {} version {version}",
                format_data_length(data.as_deref())
            ),
        ),
        Txn::SetAcl { path, acl, version } => (
            json!({ "path": path, "acl": acl_entries(acl), "version": version }),
            format!("{name} {path:?} {} entries, version {version}", acl.len()),
        ),
        Txn::Check { path, version } => (
            json!({ "path": path, "version": version }),
            format!("{name} {path:?} version {version}"),
        ),
        Txn::Multi(parts) => {
            let parts = parts.iter().map(|(op, part)| {
                let (json, text) = describe_txn(*op, part);
                (json!({ "op": op.name(), "txn": json }), text)
            });
            let (json, text): (Vec<Value>, Vec<String>) = parts.unzip();
            (Value::Array(json), format!("{name} [{}]", text.join(", ")))
        }
        Txn::CreateSession { timeout_ms } => (
            json!({ "timeout_ms": timeout_ms }),
            format!("{name} timeout {timeout_ms} ms"),
        ),
        Txn::CloseSession { paths } => {
            let deleted = match paths {
                Some(paths) => format!(" {paths:?}"),
                None => String::new(),
            };
            (json!({ "paths": paths }), format!("{name}{deleted}"))
        }
        Txn::Error(code) => (json!({ "code": code.name() }), format!("{name} {code}")),
    }
}

fn create_txn_json(path: &str, data: Option<&[u8]>, acl: &[Acl], parent_cversion: i32) -> Value {
    let json = json!({ "path": path, "acl": acl_entries(acl), "parent_cversion": parent_cversion });
    with_data(json, data)
}

fn acl_entries(acl: &[Acl]) -> Vec<AclEntry> {
    acl.iter().map(AclEntry::from).collect()
}

/// Adds the data. If the data is null, there is no field.
fn with_data(mut json: Value, data: Option<&[u8]>) -> Value {
    if let (Some(data), Some(fields)) = (data, json.as_object_mut())
        && let Ok(Value::Object(data)) = serde_json::to_value(JsonData::new(data))
    {
        fields.extend(data);
    }
    json
}

fn format_data_length(data: Option<&[u8]>) -> String {
    match data {
        None => "null".to_owned(),
        Some(data) => format!("{} bytes", data.len()),
    }
}
