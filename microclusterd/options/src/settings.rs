//! Applies the flags that the operator has set on top of the application's values.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use microcluster::db::WriteTimeouts;
use microcluster::{BackupBucket, BackupSchedule, Builder, Issuers};
use microcluster_client::Address;

use crate::Options;

/// How often there is a backup if only the place for backups was given.
const DAILY: Duration = Duration::from_hours(24);

impl Options {
    pub(crate) fn apply(self, builder: Builder) -> anyhow::Result<Builder> {
        let timeouts = self.write_timeouts(builder.current_write_timeouts());
        let builder = self.with_bucket(builder.write_timeouts(timeouts))?;
        let mut builder = self.with_setup(self.with_backups(builder))?;
        builder = self.heartbeat.into_iter().fold(builder, Builder::heartbeat_interval);
        builder = self.voters.into_iter().fold(builder, Builder::voters);
        builder = self.stand_bys.into_iter().fold(builder, Builder::stand_bys);
        builder = self.keep_vote.0.into_iter().fold(builder, Builder::keep_vote);
        builder = self.skip_entry.into_iter().fold(builder, Builder::skip_entries);
        builder = self.listen.iter().map(Address::to_string).fold(builder, Builder::listen);
        builder = self.socket_group.into_iter().fold(builder, Builder::socket_group);
        builder = self.pre_init_listen.iter().map(Address::to_string).fold(builder, Builder::pre_init_listen);
        builder = self.allow_plain_http.0.into_iter().fold(builder, Builder::allow_plain_http);
        builder = self.server_origin.into_iter().fold(builder, |it, (name, origin)| it.server_origin(name, origin));
        builder = self.health_listen.iter().map(Address::to_string).fold(builder, Builder::health_listen);
        builder = self.shutdown_delay.into_iter().fold(builder, Builder::shutdown_delay);
        builder = self.audit_log.into_iter().fold(builder, Builder::audit_log);
        builder = self.proxy_protocol_from.into_iter().fold(builder, Builder::proxy_protocol_from);
        builder = self.requests.into_iter().fold(builder, Builder::requests_max);
        builder = self.memory_budget.into_iter().fold(builder, Builder::memory_budget);
        builder = self.temp_file_limit.into_iter().fold(builder, Builder::temp_file_limit);
        builder = self.wal_limit.into_iter().fold(builder, Builder::wal_limit);
        builder = self.operation_record_count.into_iter().fold(builder, Builder::operation_records_max);
        builder = self.operation_record_bytes.into_iter().fold(builder, Builder::operation_bytes_max);
        builder = self.operation_record_retention.into_iter().fold(builder, Builder::operation_retention);
        builder = self.request_timeout.into_iter().fold(builder, Builder::request_timeout);
        Ok(self.issuers.map(Issuers::read).transpose()?.into_iter().fold(builder, Builder::issuers))
    }

    fn write_timeouts(&self, mut timeouts: WriteTimeouts) -> WriteTimeouts {
        timeouts = self.write_timeout.into_iter().fold(timeouts, WriteTimeouts::execution);
        timeouts = self.write_queue_timeout.into_iter().fold(timeouts, WriteTimeouts::queue);
        timeouts = self.transaction_idle_timeout.into_iter().fold(timeouts, WriteTimeouts::idle);
        self.migration_timeout.into_iter().fold(timeouts, WriteTimeouts::migration)
    }

    fn with_setup(&self, mut builder: Builder) -> anyhow::Result<Builder> {
        if self.bootstrap.is_some() || self.register.is_some() {
            builder = builder.without_own_init();
        }
        let (ticket, port) = builder.current_registration().unzip();
        match (self.register.clone().or(ticket), self.register_port.or(port)) {
            (Some(ticket), Some(port)) => builder = builder.register(ticket, port),
            (Some(_), None) => bail!("--register needs --register-port, the port of this machine's cluster address"),
            (None, _) => {}
        }
        Ok(self.bootstrap.iter().fold(builder, Builder::bootstrap))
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
    fn with_backups(&self, builder: Builder) -> Builder {
        let schedule = builder.current_backups();
        let is_wanted = self.backup_dir.is_some() || self.backup_every.is_some() && builder.current_bucket().is_none();
        if schedule.is_none() && !is_wanted {
            return builder;
        }
        builder.backups(self.backup_dir.iter().fold(self.schedule(schedule), BackupSchedule::dir))
    }

    fn schedule(&self, of_application: Option<BackupSchedule>) -> BackupSchedule {
        let schedule = of_application.unwrap_or_else(|| BackupSchedule::every(DAILY));
        let schedule = self.backup_every.into_iter().fold(schedule, BackupSchedule::with_interval);
        self.backup_keep.into_iter().fold(schedule, BackupSchedule::kept)
    }
}

#[cfg(test)]
mod tests;
