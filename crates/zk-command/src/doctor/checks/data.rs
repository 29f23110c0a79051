//! What loses data?

use std::num::NonZeroU64;

use indicatif::HumanBytes;
use zk_survey::{ServerSurvey, SurveyResult};

use crate::doctor::examination::EnsembleExamination;
use crate::doctor::finding::CheckOutcome;
use crate::doctor::finding::FindingSeverity::{Problem, Warning};

/// The same thresholds as in the alert rules.
const DISK_PROBLEM_PERCENT: u64 = 95;
const BACKUP_HOURS_MAX: i64 = 26;
const DISK_WARNING_PERCENT: u64 = 85;

pub(super) fn check_durability(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let settings = [
        (
            "forceSync",
            "no",
            Problem,
            "a power cut loses acknowledged writes",
        ),
        (
            "snapshot.trust.empty",
            "true",
            Warning,
            "a lost snapshot goes unnoticed",
        ),
        (
            "txnLog.acceptHoles",
            "true",
            Warning,
            "a lost transaction goes unnoticed",
        ),
    ];
    for server in &examination.survey.servers {
        for (key, unsafe_value, severity, consequence) in settings {
            let Some(value) = outcome.known(server, server.setting::<String>(key)) else {
                break;
            };
            if value == unsafe_value {
                let found = format!("{key}={value}: {consequence}");
                let advice = "Remove this setting, and restart the server.";
                outcome.add_at(server, severity, &found, advice);
            }
        }
    }
}

struct DiskSpace {
    free_bytes: u64,
    total_bytes: NonZeroU64,
}

impl DiskSpace {
    fn read(server: &ServerSurvey, directory: &str) -> SurveyResult<Self> {
        Ok(Self {
            free_bytes: server.metric(&format!("{directory}_free_bytes"))?,
            total_bytes: server.metric(&format!("{directory}_total_bytes"))?,
        })
    }

    fn used_percent(&self) -> u64 {
        let used_bytes = self.total_bytes.get().saturating_sub(self.free_bytes);
        used_bytes.saturating_mul(100) / self.total_bytes
    }
}

pub(super) fn check_disk_space(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let disks = outcome.read_all(&examination.survey, |server| {
        Ok([
            DiskSpace::read(server, "data_dir")?,
            DiskSpace::read(server, "log_dir")?,
        ])
    });
    for (server, [data, log]) in disks {
        let (name, disk) = if log.used_percent() > data.used_percent() {
            ("dataLogDir", log)
        } else {
            ("dataDir", data)
        };
        let percent = disk.used_percent();
        let severity = match percent {
            DISK_PROBLEM_PERCENT.. => Problem,
            DISK_WARNING_PERCENT.. => Warning,
            _ if server.metric("disk_space_low") == Ok(1) => Warning,
            _ => continue,
        };
        let free = HumanBytes(disk.free_bytes);
        let found = format!("the disk of {name} is {percent} % full: only {free} are free");
        outcome.add_at(server, severity, &found, &advise_on_full_disk(server));
    }
}

/// Names a command only if the server has files that the command can remove.
fn advise_on_full_disk(server: &ServerSurvey) -> String {
    let mut advice =
        "A full disk stops the server. Enlarge the disk, or remove the files of other \
                      processes."
            .to_owned();
    if server.metric("autopurge_enabled") == Ok(0) {
        advice += " The server does not purge, so run zk files purge.";
    }
    let copies = ["quarantined_committed_copies", "quarantined_corrupt_copies"];
    if copies
        .iter()
        .any(|name| matches!(server.metric::<u64>(name), Ok(1..)))
    {
        advice += " zk files quarantine list shows copies that also take space.";
    }
    advice + " Never delete a log or a snapshot by hand."
}

pub(super) fn check_disk_size(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let shortfalls = outcome.read_all(&examination.survey, |server| {
        server.metric::<u64>("disk_space_shortfall_bytes")
    });
    let advice = "The server then keeps fewer snapshots, and stops if one snapshot and its log \
                  fill the disk. Enlarge the disks of dataDir and dataLogDir. If you have set \
                  autopurge.snapRetainCount, you can also remove that.";
    for (server, bytes) in shortfalls {
        if bytes > 0 {
            let found = format!(
                "its disk is {} too small for the snapshots and logs that its settings allow",
                HumanBytes(bytes)
            );
            outcome.add_at(server, Warning, &found, advice);
        }
    }
}

pub(super) fn check_file_system(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let kinds = outcome.read_all(&examination.survey, |server| {
        let data: String = server.setting("dataDirFileSystem")?;
        Ok([data, server.setting("dataLogDirFileSystem")?])
    });
    let advice = "Put dataDir and dataLogDir on a disk or a persistent volume.";
    for (server, kinds) in kinds {
        if kinds.iter().any(|kind| kind == "memory") {
            let found = "its files are in memory (tmpfs): a restart of the machine deletes them";
            outcome.add_at(server, Problem, found, advice);
        } else if kinds.iter().any(|kind| kind == "overlay") {
            let found = "its files are in the container itself, and are deleted with it";
            outcome.add_at(server, Warning, found, advice);
        }
    }
}

pub(super) fn check_quarantine(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let counts = outcome.read_all(&examination.survey, |server| {
        let committed: u64 = server.metric("quarantined_committed_copies")?;
        Ok([committed, server.metric("quarantined_corrupt_copies")?])
    });
    for (server, [committed, corrupt]) in counts {
        if committed > 0 {
            let found = "it has kept committed writes that the ensemble has lost";
            let advice = "Run zk files quarantine list on that server, and get the writes back.";
            outcome.add_at(server, Problem, found, advice);
        }
        if corrupt > 0 {
            let advice = "Check its disk. Then remove the copy with zk files quarantine.";
            outcome.add_at(server, Warning, "it has found corrupt files", advice);
        }
    }
}

/// One recent backup is enough, whichever member has sent it.
pub(super) fn check_backup(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let survey = &examination.survey;
    let read = |server: &ServerSurvey| server.metric::<i64>("last_backup_timestamp_seconds");
    let times_s = survey.servers.iter().filter_map(|server| read(server).ok());
    let newest_s = times_s.max().filter(|&time_s| time_s > 0);
    let found = match newest_s.map(|time_s| (examination.now_s - time_s) / 3600) {
        Some(..BACKUP_HOURS_MAX) => return,
        Some(hours) => format!("the newest backup is {hours} hours old"),
        None => "no server knows of a backup".to_owned(),
    };
    let is_complete = outcome.read_all(survey, read).len() == survey.servers.len();
    if is_complete && outcome.require_all_members(survey) {
        let advice = "Replication also copies mistakes. Run zk backup at least once a day.";
        outcome.add(Warning, &found, advice);
    }
}
