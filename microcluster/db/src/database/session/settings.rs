//! The pragmas that belong to a session. Members have no connection for it, so each write repeats them.

use super::Session;
use crate::entry::{Error, Statement};
pub(super) use crate::sql::Setting;
use crate::sql::{Directive, Pragma, UNCHECKED, Verb, unsupported_setting};
use crate::state::execution::authorizer::denied_directive;

/// The settings that differ from their defaults, one bit each.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SessionSettings(u8);

impl Setting {
    /// The statement that changes the setting within a write. `None` if the session itself enforces it.
    pub(super) fn directive(self, is_on: bool) -> Option<Statement> {
        let value = match (self, is_on) {
            (Setting::QueryOnly, _) => return None,
            // A table may be rebuilt by several writes, which leave the keys violated in between.
            (Setting::ForeignKeys, false) => UNCHECKED,
            (_, false) => "OFF",
            (_, true) => "ON",
        };
        Some(Statement::new(format!("PRAGMA {} = {value}", self.name())))
    }
}

impl SessionSettings {
    /// A bit that no setting has.
    const FOREIGN_KEYS_KEPT_OFF: u8 = 1 << 7;

    /// Whether only the settings with the bits of `ignored` differ from their defaults.
    pub fn are_default_except(self, ignored: u8) -> bool {
        self.0 & !(ignored | SessionSettings::FOREIGN_KEYS_KEPT_OFF) == 0
    }

    /// Makes `set` ignore attempts to enable foreign keys, if they are off now. Migration tools rely on that within a
    /// transaction: their scripts enable them between two table rebuilds, and the second would then delete child rows.
    pub fn keep_foreign_keys_off(&mut self, keeps: bool) {
        self.0 &= !SessionSettings::FOREIGN_KEYS_KEPT_OFF;
        if keeps && !self.is_on(Setting::ForeignKeys) {
            self.0 |= SessionSettings::FOREIGN_KEYS_KEPT_OFF;
        }
    }

    pub fn is_on(self, setting: Setting) -> bool {
        setting.is_on_by_default() != (self.0 & setting.bit() != 0)
    }

    /// Returns whether the setting has changed.
    pub fn set(&mut self, setting: Setting, is_on: bool) -> bool {
        let is_kept = setting == Setting::ForeignKeys && self.0 & SessionSettings::FOREIGN_KEYS_KEPT_OFF != 0;
        let changes = self.is_on(setting) != is_on && !is_kept;
        if changes {
            self.0 ^= setting.bit();
        }
        changes
    }

    /// The statements that a write starts with.
    pub fn directives(self) -> Vec<Statement> {
        let changed = Setting::ALL.into_iter().filter(|setting| self.0 & setting.bit() != 0);
        changed.filter_map(|setting| setting.directive(self.is_on(setting))).collect()
    }
}

impl Session {
    /// Fails if `sql` turns on a setting that the caller may not use. The authorizer would see it only with a write.
    pub(super) fn check_may_set(&self, sql: &str) -> Result<(), Error> {
        if self.database.caller.permissions.is_none() || Verb::of(sql) != Verb::Pragma {
            return Ok(());
        }
        let pragma = Pragma::parse(sql).filter(|pragma| pragma.is_on() == Some(true));
        let directive = pragma.and_then(|pragma| Directive::of_pragma(&pragma.name, pragma.value.as_deref()));
        directive.and_then(denied_directive).map_or(Ok(()), |message| Err(Error::Forbidden { message }))
    }

    /// The lasting settings that differ from their defaults, one bit each.
    pub(crate) fn changed_settings(&self) -> u8 {
        self.settings.0 & !(SessionSettings::FOREIGN_KEYS_KEPT_OFF | Setting::DeferForeignKeys.bit())
    }

    /// Replaces the [settings](Session::changed_settings) outside a transaction.
    pub(crate) fn set_changed_settings(&mut self, changed: u8) {
        self.settings = SessionSettings(changed);
    }

    /// Returns to earlier settings, and counts the reset.
    pub(crate) fn reset_settings(&mut self, changed: u8) {
        self.set_changed_settings(changed);
        self.database.inner.shared.activity.count_session_reset();
    }
}

/// Parses a pragma. Fails if the cluster cannot have its value.
pub(super) fn supported_pragma(sql: &str) -> Result<Option<Pragma>, Error> {
    let pragma = Pragma::parse(sql);
    pragma.as_ref().and_then(unsupported_setting).map_or(Ok(pragma), |message| Err(Error::Refused { message }))
}
