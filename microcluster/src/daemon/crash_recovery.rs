//! Loads the state directory at startup: finishes or undoes what a crash interrupted (a reset, a recovery, a bootstrap
//! or a join), and determines whether the daemon is a member, a joiner or uninitialised.

use microcluster_client::Address;

use super::StartError;
use super::identity_check::{self, StoredMember};
use crate::certificates::own_certificate::load_or_make_server;
use crate::certificates::tls::{self, KeyPair};
use crate::config::MemberConfig;
use crate::error::Chain;
use crate::membership::join::JoinRecord;
use crate::membership::trust_store::TrustSet;
use crate::repair::recovery::{self, ImportError, RegenerateError};
use crate::state::machine_name;
use crate::state_dir::{FileError, StateDir, read_file};
use crate::yaml;

/// What this daemon is according to its state directory.
pub(crate) enum Stored {
    Nothing,
    Joiner(Box<JoinRecord>),
    Member(Box<StoredMember>),
}

/// Reads the state directory, and finishes or removes what a crash has left half done. The daemon's first certificate
/// is valid for `pre_init_listeners`.
pub(crate) fn load(dir: StateDir, pre_init_listeners: &[Address]) -> Result<(StateDir, KeyPair, Stored), StartError> {
    if dir.is_resetting() {
        tracing::info!("finishing an interrupted reset");
        if dir.known_members().exists() && dir.daemon_config().exists() && dir.pending_post_remove()?.is_none() {
            // The member crashed before it recorded the hook, so it counts as one that missed its removal.
            dir.set_pending_post_remove(Some(true))?;
        }
        dir.reset()?;
    }
    recovery::finish(&dir)?;
    tls::finish_installs(&dir)?;
    recovery::regenerate_missing_files(&dir).map_err(|e| match e {
        RegenerateError::File(e) => e.into(),
        other => StartError::Content { path: dir.daemon_config(), reason: other.to_string() },
    })?;
    let archive = dir.recovery_archive();
    recovery::take(&dir).map_err(|e| match e {
        ImportError::File(e) | ImportError::Unfinished(e) => e.into(),
        other => StartError::Content { path: archive, reason: other.to_string() },
    })?;
    let stored = find(&dir)?;
    if !matches!(stored, Stored::Nothing) {
        // An earlier version ignores the file when it joins.
        dir.set_pending_post_remove(None)?;
    }
    let server = match &stored {
        Stored::Member(member) => identity_check::load_certificate(&dir, member)?,
        // Never regenerate it, because the other members identify this one by its certificate.
        Stored::Joiner(_) => load_required(&dir, "server")?,
        Stored::Nothing => load_or_make_server(&dir, &machine_name(), pre_init_listeners)?,
    };
    match stored {
        Stored::Nothing => remove_interrupted_bootstrap(&dir)?,
        Stored::Joiner(_) => {}
        Stored::Member(_) => {
            if let Err(e) = dir.copy_daemon_config() {
                tracing::warn!(error = %Chain(&e), "cannot copy daemon.yaml into the database directory");
            }
        }
    }
    Ok((dir, server, stored))
}

fn load_required(dir: &StateDir, name: &str) -> Result<KeyPair, StartError> {
    let path = dir.key_pair(name).certificate;
    tls::load(dir, name)?.ok_or_else(|| StartError::Content { path, reason: "it and its key are missing".into() })
}

/// Removes the files of a bootstrap that a crash interrupted. Its caller was not told that it succeeded.
fn remove_interrupted_bootstrap(dir: &StateDir) -> Result<(), FileError> {
    // Clients of the Go daemon create this directory. The call removes it only if it is empty.
    std::fs::remove_dir(dir.database()).ok();
    dir.set_aside_cluster_pair()?;
    if dir.has_database() {
        tracing::warn!(
            place = %dir.kept_database().display(),
            "cleaning up after an interrupted bootstrap; its database is kept"
        );
        dir.mark_reset_keeping_database()?;
        dir.reset()?;
    }
    Ok(())
}

/// The mistake in `daemon.yaml` that [`load`] has tolerated, as a rejected setting.
pub(super) fn config_mistake(dir: &StateDir) -> Option<String> {
    let path = dir.daemon_config();
    let (_, mistake) = yaml::from_str_tolerantly::<MemberConfig>(&read_file(&path).ok()??).ok()?;
    Some(format!("{}: {}. The last entry applies; remove the other", path.display(), mistake?))
}

/// Reads from the directory whether this is a member, a joiner, or neither.
fn find(dir: &StateDir) -> Result<Stored, StartError> {
    let record_path = dir.join_record();
    let record = read_file(&record_path)?.map(|text| serde_json::from_str::<JoinRecord>(&text)).transpose();
    let record = record.map_err(|e| StartError::Content { path: record_path, reason: e.to_string() })?;
    let path = dir.daemon_config();
    if let Some(text) = read_file(&path)? {
        let (config, _) = yaml::from_str_tolerantly::<MemberConfig>(&text)
            .map_err(|e| StartError::Content { path, reason: e.to_string() })?;
        // If the record has a different id, this member is being rebuilt. Otherwise the join was complete, and only its
        // record was left.
        if let Some(record) = record.filter(|record| record.id != config.id) {
            return Ok(Stored::Joiner(Box::new(record)));
        }
        let cluster = load_required(dir, "cluster")?;
        let trusted = TrustSet::load(&dir.truststore())?;
        return Ok(Stored::Member(Box::new(StoredMember { config, cluster, trusted })));
    }
    Ok(record.map_or(Stored::Nothing, |record| Stored::Joiner(Box::new(record))))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use proptest::prelude::*;

    use super::*;
    use crate::certificates::tls::{Generate, SharedPair};
    use crate::fuzz::{PAIR, almost, cases};
    use crate::state_dir::{MODE_PUBLIC, write_file};

    fn record() -> JoinRecord {
        JoinRecord {
            id: 2,
            name: "c2".parse().unwrap(),
            address: "127.0.0.1:9002".parse().unwrap(),
            host: None,
            config: Default::default(),
            secret: "s".into(),
            cluster_cert: "c".into(),
            cluster_key: "k".into(),
            members: vec![],
            is_rebuild: false,
            is_agreed: false,
            failure_domain: 0,
            role: None,
        }
    }

    #[test]
    fn the_directory_says_what_the_daemon_is() {
        let parent = tempfile::tempdir().unwrap();
        let load_as = |expected: &str| {
            let (dir, _, stored) = load(StateDir::open(parent.path()).unwrap(), &[]).unwrap();
            let name = match stored {
                Stored::Nothing => "nothing",
                Stored::Joiner(_) => "joiner",
                Stored::Member(_) => "member",
            };
            assert_eq!(name, expected);
            dir
        };
        let dir = load_as("nothing");
        let pair = KeyPair::generate(&Generate { name: "x", addresses: &[] }).unwrap();
        tls::install(&dir, "cluster", &SharedPair::own(pair.clone()), true).unwrap();
        std::fs::create_dir(dir.database()).unwrap();
        drop(dir);
        let dir = load_as("nothing");
        assert!(!dir.database().exists(), "the rest of a bootstrap is removed");
        write_file(&dir.join_record(), &serde_json::to_vec(&record()).unwrap(), MODE_PUBLIC).unwrap();
        std::fs::create_dir(dir.database()).unwrap();
        drop(dir);
        let dir = load_as("joiner");
        assert!(dir.database().exists(), "a joiner goes on with its log");
        tls::install(&dir, "cluster", &SharedPair::own(pair.clone()), true).unwrap();
        let config = MemberConfig::new(2, "c2".parse().unwrap(), "127.0.0.1:9002".parse().unwrap());
        let text = yaml::to_string(&config).unwrap();
        write_file(&dir.daemon_config(), text.as_bytes(), MODE_PUBLIC).unwrap();
        drop(dir);
        let dir = load_as("member");
        write_file(&dir.daemon_config(), b"id: x", MODE_PUBLIC).unwrap();
        drop(dir);
        let rejected = load(StateDir::open(parent.path()).unwrap(), &[]).map(|_| ()).unwrap_err();
        assert_matches!(rejected, StartError::Content { .. }, "{rejected}");
    }

    #[test]
    fn an_interrupted_reset_is_finished() {
        let parent = tempfile::tempdir().unwrap();
        let (dir, first, _) = load(StateDir::open(parent.path()).unwrap(), &[]).unwrap();
        write_file(&dir.path().join("resetting"), b"", MODE_PUBLIC).unwrap();
        write_file(&dir.daemon_config(), b"id: 1", MODE_PUBLIC).unwrap();
        drop(dir);
        let (dir, second, stored) = load(StateDir::open(parent.path()).unwrap(), &[]).unwrap();
        assert!(matches!(stored, Stored::Nothing));
        assert!(!dir.daemon_config().exists());
        assert_eq!(first.fingerprint(), second.fingerprint(), "the identity stays");
    }

    /// The files of a member's directory, by name.
    fn whole_member() -> [(&'static str, Vec<u8>); 6] {
        static MADE: std::sync::LazyLock<[(&str, Vec<u8>); 6]> = std::sync::LazyLock::new(|| {
            let [certificate, key] = [PAIR[0], PAIR[1]].map(str::to_owned);
            let config = MemberConfig::new(2, "c2".parse().unwrap(), "127.0.0.1:9002".parse().unwrap());
            let pending =
                serde_json::json!({"certificate": certificate, "key": key, "authority": "", "is_shared": false});
            [
                ("daemon.yaml", yaml::to_string(&config).unwrap().into_bytes()),
                ("joining.json", serde_json::to_vec(&record()).unwrap()),
                ("server.crt", certificate.clone().into()),
                ("server.key", key.clone().into()),
                ("cluster.crt", certificate.into()),
                ("cluster.pair", pending.to_string().into()),
            ]
        });
        MADE.clone()
    }

    proptest! {
        #![proptest_config(cases(150))]

        /// Whatever a file contains, the daemon starts, or names the file that it cannot use and quotes no key.
        #[test]
        fn any_file_is_used_or_named(
            (name, content) in (0_usize..6).prop_flat_map(|which| {
                let (name, content) = whole_member()[which].clone();
                let anything = proptest::collection::vec(any::<u8>(), 0..200);
                (Just(name), prop_oneof![3 => almost(Just(content)), 1 => anything])
            }),
        ) {
            let parent = tempfile::tempdir().unwrap();
            for (file, content) in whole_member() {
                std::fs::write(parent.path().join(file), content).unwrap();
            }
            std::fs::write(parent.path().join(name), content).unwrap();
            if let Err(e) = load(StateDir::open(parent.path()).unwrap(), &[]) {
                let (message, stem) = (Chain(&e).to_string(), name.split('.').next().unwrap());
                prop_assert!(message.contains(stem), "{} for {}", message, name);
                let key = String::from_utf8(whole_member()[3].1.clone()).unwrap();
                prop_assert!(!message.contains(&key.lines().nth(1).unwrap()[..20]), "{}", message);
            }
        }

        #[test]
        fn configurations_and_join_records_round_trip(
            id in any::<u64>(), failure_domain in any::<u64>(),
            secret in any::<String>(), certificate in any::<String>(),
            settings in proptest::collection::btree_map(any::<String>(), any::<String>(), 0..4),
            address in any::<(std::net::IpAddr, u16)>(),
        ) {
            let address = std::net::SocketAddr::from(address).into();
            let mut config = MemberConfig::new(id, "c2".parse().unwrap(), address);
            config.failure_domain = failure_domain;
            config.servers.insert("metrics".parse().unwrap(), microcluster_client::ServerConfig { address });
            let yaml = yaml::to_string(&config).unwrap();
            prop_assert_eq!(yaml::from_str::<MemberConfig>(&yaml).unwrap(), config);
            let record = JoinRecord {
                id,
                config: settings.into_iter().collect(),
                secret: secret.into(),
                cluster_cert: certificate.clone(),
                members: vec![microcluster_client::MemberLocal::new("c1".parse().unwrap(), address, certificate)],
                ..record()
            };
            let json = serde_json::to_string(&record).unwrap();
            prop_assert_eq!(serde_json::from_str::<JoinRecord>(&json).unwrap(), record);
        }
    }
}
