//! What allows unauthenticated access?

use std::net::IpAddr;

use zk_proto::{Acl, Id, Perms};
use zk_startup::config::FourLetterWords;
use zk_survey::{ServerMode, ServerSurvey, SurveyResult};

use super::require_tree;
use crate::doctor::examination::EnsembleExamination;
use crate::doctor::finding::CheckOutcome;
use crate::doctor::finding::FindingSeverity::{Problem, Skipped, Warning};

/// The words that list paths, whatever their ACLs are.
const PATH_WORDS: [&str; 3] = ["dump", "wchc", "wchp"];

pub(super) fn check_ignored_keys(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let read = |server: &ServerSurvey| server.setting::<String>("ignoredProtections");
    for (server, keys) in outcome.read_all(&examination.survey, read) {
        if keys != "none" {
            let found = format!("these settings are ignored, and protect nothing: {keys}");
            let advice = "Follow the warnings at the start of the server's log.";
            outcome.add_at(server, Warning, &found, advice);
        }
    }
}

pub(super) fn check_acls(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    for (server, is_skipped) in outcome.read_all(&examination.survey, skips_acls) {
        if is_skipped {
            let found = "skipACL=yes: each of its clients may read and change all data";
            let advice = "Remove this setting. The super user can repair ACLs without it.";
            outcome.add_at(server, Problem, found, advice);
        }
    }
}

pub(super) fn check_reconfig(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let advice = "Let only the super user write /zookeeper/config, without skipACL. Or set \
                  reconfigEnabled=false.";
    let read =
        |server: &ServerSurvey| Ok(server.setting("reconfigEnabled")? && skips_acls(server)?);
    for (server, is_open) in outcome.read_all(&examination.survey, read) {
        if is_open {
            let found = "with reconfigEnabled and skipACL, each client may change the membership";
            outcome.add_at(server, Problem, found, advice);
        }
    }
    let is_disabled = |server: &ServerSurvey| server.setting("reconfigEnabled") == Ok(false);
    if !examination.survey.servers.iter().all(is_disabled)
        && let Some(tree) = require_tree(examination, outcome)
        && is_open_to_world(
            tree.config_acl.as_deref(),
            Perms::WRITE | Perms::ADMIN,
            outcome,
        )
    {
        let found = "the ACL of /zookeeper/config lets each client change the membership";
        outcome.add(Problem, found, advice);
    }
}

pub(super) fn check_root_acl(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let survey = &examination.survey;
    let changes = Perms::WRITE | Perms::CREATE | Perms::DELETE | Perms::ADMIN;
    if !(survey.servers.iter()).all(|server| serves_unauthenticated(server) == Ok(false))
        && let Some(tree) = require_tree(examination, outcome)
        && is_open_to_world(tree.root_acl.as_deref(), changes, outcome)
    {
        let servers = outcome.read_all(survey, serves_unauthenticated);
        if servers.iter().any(|&(_, is_open)| is_open) {
            let found = "the ACL of / lets everybody who reaches a client port change it, and so \
                         take control of all quotas";
            let advice = "Restrict it with zk setAcl, or require a certificate or SASL.";
            outcome.add(Warning, found, advice);
        }
    }
}

/// A required login does not help, because a client resumes its session before it authenticates.
pub(super) fn check_sessions(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    for server in &examination.survey.servers {
        let (is_open, advice) = if is_apaches_server(server) {
            let advice = "Require client certificates, or replace all of Apache's servers.";
            (admits_unauthenticated(server), advice)
        } else {
            let advice = "When you no longer need the way back to Apache's server, remove \
                          sessionPasswords.apacheCompatible in a rolling restart.";
            let passwords = server.setting::<String>("sessionPasswords");
            (passwords.map(|passwords| passwords == "apache"), advice)
        };
        if outcome.known(server, is_open) == Some(true) {
            let found = "it has Apache's session passwords: a client can end a session, and so \
                         its locks, with the id from an ephemeral znode or cons";
            outcome.add_at(server, Warning, found, advice);
        }
    }
}

pub(super) fn check_super_user(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let read = |server: &ServerSurvey| server.setting::<bool>("hasSuperUser");
    for (server, has_super_user) in outcome.read_all(&examination.survey, read) {
        if !has_super_user {
            let advice = "Backups and repairs of ACLs need one. Set \
                          DigestAuthenticationProvider.superDigest to the output of zk digest.";
            outcome.add_at(server, Warning, "it has no super user", advice);
        }
    }
}

pub(super) fn check_quorum_ports(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let survey = &examination.survey;
    let members = survey.servers.iter();
    for server in members.filter(|server| server.mode() != Some(ServerMode::Standalone)) {
        let is_required = server.metric::<u8>("quorum_authentication_required");
        if is_required == Ok(1) {
            continue;
        }
        if survey.membership().is_none() {
            outcome.require_all_members(survey);
        }
        let probes = &examination.member_ports;
        for host in &probes.unresolved_hosts {
            let found = format!("this machine cannot resolve {host}");
            let advice = "Run zk doctor on a machine that resolves the names of the members.";
            outcome.add(Skipped, &found, advice);
        }
        if !probes.open_ports.is_empty() && outcome.known(server, is_required).is_some() {
            let ports = probes.open_ports.join(", ");
            let found = format!("members need no authentication, and this machine reaches {ports}");
            let advice = "An attacker that reaches these ports can read and change all data. \
                          Require TLS or SASL between the servers, or admit only members.";
            outcome.add_at(server, Warning, &found, advice);
        }
    }
}

pub(super) fn check_encryption(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    for server in &examination.survey.servers {
        if outcome.known(server, is_exposed(server, "clientPort")) == Some(true) {
            let advice = "Data and passwords travel in plain text. Use only secureClientPort.";
            outcome.add_at(server, Warning, "it accepts clients without TLS", advice);
        }
        let Some(is_admin_exposed) =
            outcome.known(server, server.setting("exposesAdminWithoutTls"))
        else {
            continue;
        };
        if is_admin_exposed {
            let found = "its admin port accepts passwords without TLS";
            let advice = "Set admin.serverAddress=127.0.0.1, or admin.forceHttps=true.";
            outcome.add_at(server, Warning, found, advice);
        }
        if server.mode() != Some(ServerMode::Standalone)
            && outcome.known(server, server.setting("sslQuorum")) == Some(false)
        {
            let found = "it sends data to other members without TLS";
            outcome.add_at(
                server,
                Warning,
                found,
                "Set sslQuorum=true, in three rounds.",
            );
        }
    }
}

pub(super) fn check_whitelist(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let open_words = outcome.read_all(&examination.survey, |server| {
        let whitelist =
            FourLetterWords::parse(&server.setting::<String>("4lw.commands.whitelist")?);
        let is_open = admits_unauthenticated(server)?;
        let words = PATH_WORDS
            .into_iter()
            .filter(|word| is_open && whitelist.allows(word));
        Ok(words.collect::<Vec<_>>())
    });
    for (server, words) in open_words {
        if !words.is_empty() {
            let found = format!(
                "everybody can list paths and sessions with {}",
                words.join(", ")
            );
            let advice = "Remove these words from 4lw.commands.whitelist.";
            outcome.add_at(server, Warning, &found, advice);
        }
    }
}

fn is_apaches_server(server: &ServerSurvey) -> bool {
    let status = server.status.as_ref();
    status.is_ok_and(|status| !status.is_zk_server())
}

fn skips_acls(server: &ServerSurvey) -> SurveyResult<bool> {
    Ok(server.setting::<String>("skipACL")? == "yes")
}

/// Whether another machine gets a session without a certificate and without a known password.
fn serves_unauthenticated(server: &ServerSurvey) -> SurveyResult<bool> {
    // The scheme `digest` accepts every name with every password.
    let needs_no_login = |scheme: &str| ["none", "ip", "digest"].contains(&scheme);
    Ok(admits_unauthenticated(server)?
        && (server.setting::<String>("enforce.auth.schemes")?.split(',')).any(needs_no_login))
}

/// Whether another machine can connect to a client port without a certificate.
fn admits_unauthenticated(server: &ServerSurvey) -> SurveyResult<bool> {
    Ok(is_exposed(server, "clientPort")?
        || (is_exposed(server, "secureClientPort")?
            && server.setting::<String>("ssl.clientAuth")? != "need"))
}

/// Whether a port is open, unless it is known to listen only on loopback.
fn is_exposed(server: &ServerSurvey, port_key: &str) -> SurveyResult<bool> {
    let address = server.setting::<IpAddr>(&format!("{port_key}Address"));
    let is_private = address.is_ok_and(|address| address.is_loopback());
    Ok(server.setting::<i32>(port_key)? > 0 && !is_private)
}

/// Whether an ACL gives everybody one of `perms`. Records if the user could not read the ACL.
fn is_open_to_world(acl: Option<&[Acl]>, perms: Perms, outcome: &mut CheckOutcome) -> bool {
    let Some(acl) = acl else {
        outcome.add(
            Skipped,
            "you may not read the ACL",
            "Authenticate as the super user.",
        );
        return false;
    };
    acl.iter()
        .any(|entry| matches_everybody(&entry.id) && entry.perms.intersects(perms))
}

fn matches_everybody(id: &Id) -> bool {
    id.scheme == "world" || (id.scheme == "ip" && id.id.ends_with("/0"))
}
