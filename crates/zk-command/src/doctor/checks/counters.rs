//! The requests that the servers refuse, and the work that they keep repeating.

use zk_survey::ServerSurvey;

use crate::doctor::examination::EnsembleExamination;
use crate::doctor::finding::CheckOutcome;
use crate::doctor::finding::FindingSeverity::Warning;

/// Each counter with the things that it counts.
const REFUSALS: [(&str, &str); 5] = [
    (
        "connection_rejected",
        "connections at maxClientCnxns or maxCnxns",
    ),
    ("client_memory_disconnects", "clients at limits.memoryBytes"),
    (
        "limit_exceeded_count",
        "requests above a limit or a hard quota",
    ),
    ("unsuccessful_handshake", "TLS handshakes"),
    ("auth_failed_count", "logins"),
];
const REPETITIONS: [(&str, &str); 2] = [
    ("looking_count", "elections"),
    ("snap_count", "snapshots for other members"),
];
/// A start and a rolling restart cause this many. Each hour allows one more.
const REPETITIONS_MAX: u64 = 3;

pub(super) fn check_refusals(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    for (counter, things) in REFUSALS {
        let read = |server: &ServerSurvey| server.metric::<u64>(counter);
        for (server, count) in outcome.read_all(&examination.survey, read) {
            if count > 0 {
                let found = format!("it has refused {things}: {count} since its start");
                outcome.add_at(
                    server,
                    Warning,
                    &found,
                    "Its log has the times and the clients.",
                );
            }
        }
    }
}

pub(super) fn check_repetitions(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    for (counter, things) in REPETITIONS {
        let read =
            |server: &ServerSurvey| Ok([server.metric::<u64>(counter)?, server.metric("uptime")?]);
        for (server, [count, uptime_ms]) in outcome.read_all(&examination.survey, read) {
            let minutes = uptime_ms.div_ceil(60_000);
            if count > REPETITIONS_MAX + minutes / 60 {
                let found = format!("it has begun {count} {things} within {minutes} min");
                let advice = "Its log has the reasons. Look for stalls of machines and disks.";
                outcome.add_at(server, Warning, &found, advice);
            }
        }
    }
}
