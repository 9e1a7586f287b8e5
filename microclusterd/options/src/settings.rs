//! Applies the flags that the operator has set on top of the application's values.

use anyhow::{Context as _, bail, ensure};
use microcluster::db::WriteTimeouts;
use microcluster::{BackupBucket, BackupSchedule, Builder, Issuers, Settings, Unattended};

use crate::Options;

impl Options {
    pub(crate) fn apply(self, builder: Builder) -> anyhow::Result<Builder> {
        let mut builder = self.with_bucket(builder)?;
        let has_bucket = builder.current_bucket().is_some();
        let settings = builder.settings_mut();
        self.apply_addresses(settings);
        self.apply_setup(settings)?;
        settings.backups = self.backups(settings.backups.take(), has_bucket);
        settings.write_timeouts = self.write_timeouts(settings.write_timeouts);
        set(&mut settings.heartbeat_interval, self.heartbeat);
        set(&mut settings.role_flags.voters, self.voters);
        set(&mut settings.role_flags.stand_bys, self.stand_bys);
        set(&mut settings.keeps_vote, self.keep_vote.0);
        set(&mut settings.socket_group, self.socket_group);
        set(&mut settings.allow_plain_http, self.allow_plain_http.0);
        set(&mut settings.shutdown_delay, self.shutdown_delay);
        set(&mut settings.audit_log, self.audit_log);
        set(&mut settings.requests_max, self.requests);
        set(&mut settings.budgets.memory, self.memory_budget);
        set(&mut settings.budgets.temp_files, self.temp_file_limit);
        set(&mut settings.budgets.wal, self.wal_limit);
        set(&mut settings.operation_limits.records, self.operation_record_count);
        set(&mut settings.operation_limits.bytes, self.operation_record_bytes);
        set(&mut settings.operation_limits.retention, self.operation_record_retention);
        set(&mut settings.request_timeout, self.request_timeout);
        settings.skipped_entries.extend(self.skip_entry);
        settings.server_origins.extend(self.server_origin);
        builder = self.proxy_protocol_from.into_iter().fold(builder, Builder::proxy_protocol_from);
        Ok(self.issuers.map(Issuers::read).transpose()?.into_iter().fold(builder, Builder::issuers))
    }

    fn apply_addresses(&self, settings: &mut Settings) {
        for (method, setting, flag) in [
            ("listen", &mut settings.listen, self.listen),
            ("pre_init_listen", &mut settings.pre_init_listen, self.pre_init_listen),
            ("health_listen", &mut settings.health_listen, self.health_listen),
        ] {
            if flag.is_some() {
                *setting = flag;
                settings.parse_errors.remove(method);
            }
        }
    }

    fn write_timeouts(&self, mut timeouts: WriteTimeouts) -> WriteTimeouts {
        timeouts = self.write_timeout.into_iter().fold(timeouts, WriteTimeouts::execution);
        timeouts = self.write_queue_timeout.into_iter().fold(timeouts, WriteTimeouts::queue);
        timeouts = self.transaction_idle_timeout.into_iter().fold(timeouts, WriteTimeouts::idle);
        self.migration_timeout.into_iter().fold(timeouts, WriteTimeouts::migration)
    }

    fn apply_setup(&self, settings: &mut Settings) -> anyhow::Result<()> {
        let (ticket, port) = settings.unattended.register.take().unzip();
        if self.bootstrap.is_some() || self.register.is_some() {
            // The application's `auto_init` or bootstrap file would preempt the operator's way to initialise.
            settings.unattended = Unattended { bootstrap: self.bootstrap.clone(), ..Unattended::default() };
            settings.parse_errors.remove("auto_init");
        }
        settings.unattended.register = match (self.register.clone().or(ticket), self.register_port.or(port)) {
            (Some(_), None) => bail!("--register needs --register-port, the port of this machine's cluster address"),
            (ticket, port) => ticket.zip(port),
        };
        Ok(())
    }

    fn with_bucket(&self, builder: Builder) -> anyhow::Result<Builder> {
        let (mut bucket, schedule) = builder.current_bucket().unzip();
        if let Some(address) = &self.backup_to {
            let opened = BackupBucket::open(address).context("cannot use --backup-to")?;
            ensure!(
                !opened.is_file(),
                "--backup-to points to a single backup; use a prefix such as s3://BUCKET/production"
            );
            bucket = Some(bucket.into_iter().fold(opened, BackupBucket::with_encryption_of));
        }
        let Some(bucket) = bucket else {
            ensure!(
                self.backup_key.is_none() && self.backup_log_every.is_none(),
                "--backup-key and --backup-log-every apply only to backups in S3; add --backup-to, or remove them"
            );
            return Ok(builder);
        };
        let schedule = self.backup_log_every.into_iter().fold(self.schedule(schedule), BackupSchedule::log_every);
        Ok(builder.backups_to(bucket.with_key_flag(self.backup_key.as_deref())?, schedule))
    }

    /// An interval enables local backups only if there is no bucket for it to apply to.
    fn backups(&self, of_application: Option<BackupSchedule>, has_bucket: bool) -> Option<BackupSchedule> {
        let is_wanted =
            of_application.is_some() || self.backup_dir.is_some() || self.backup_every.is_some() && !has_bucket;
        is_wanted.then(|| self.backup_dir.iter().fold(self.schedule(of_application), BackupSchedule::dir))
    }

    fn schedule(&self, of_application: Option<BackupSchedule>) -> BackupSchedule {
        let schedule = of_application.unwrap_or_else(|| BackupSchedule::every(BackupSchedule::DAILY));
        let schedule = self.backup_every.into_iter().fold(schedule, BackupSchedule::with_interval);
        self.backup_keep.into_iter().fold(schedule, BackupSchedule::kept)
    }
}

/// Overwrites a setting, which may be optional, if the operator has set its flag.
fn set<T>(setting: &mut impl From<T>, flag: Option<T>) {
    if let Some(value) = flag {
        *setting = value.into();
    }
}

#[cfg(test)]
mod tests;
