//! The pragmas that belong to a session.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Setting {
    ForeignKeys,
    DeferForeignKeys,
    IgnoreCheckConstraints,
    LegacyAlterTable,
    QueryOnly,
}

impl Setting {
    pub const ALL: [Setting; 5] = [
        Setting::ForeignKeys,
        Setting::DeferForeignKeys,
        Setting::IgnoreCheckConstraints,
        Setting::LegacyAlterTable,
        Setting::QueryOnly,
    ];

    pub fn named(name: &str) -> Option<Setting> {
        Setting::ALL.into_iter().find(|setting| setting.name().eq_ignore_ascii_case(name))
    }

    pub fn name(self) -> &'static str {
        match self {
            Setting::ForeignKeys => "foreign_keys",
            Setting::DeferForeignKeys => "defer_foreign_keys",
            Setting::IgnoreCheckConstraints => "ignore_check_constraints",
            Setting::LegacyAlterTable => "legacy_alter_table",
            Setting::QueryOnly => "query_only",
        }
    }

    pub fn is_on_by_default(self) -> bool {
        self == Setting::ForeignKeys
    }

    /// Its bit in a set of settings.
    pub const fn bit(self) -> u8 {
        1 << self as u8
    }
}
