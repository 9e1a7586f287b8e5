//! Validates the final settings at startup, whether a builder method or a flag has set them.

use std::time::Duration;

use tokio::sync::Semaphore;

use super::StartError;
use crate::config::{Settings, Unattended};

/// The longest interval or timeout. The limit keeps their sums from overflowing.
const YEAR: Duration = Duration::from_hours(365 * 24);

/// Rejects the settings with which no daemon starts, and moves the others into their documented ranges.
pub(super) fn validate(settings: &mut Settings) -> Result<(), StartError> {
    if let Some(error) = settings.parse_errors.values().next() {
        return Err(StartError::invalid(error));
    }
    check_unattended(&settings.unattended).map_err(StartError::invalid)?;
    settings.budgets.check().map_err(StartError::invalid)?;
    settings.operation_limits.check().map_err(StartError::invalid)?;
    for (setting, address) in [
        ("--listen (Builder::listen)", settings.listen),
        ("--health-listen (Builder::health_listen)", settings.health_listen),
    ] {
        if address.is_some_and(|address| address.port() == 0) {
            return Err(StartError::invalid(format!("{setting} needs a fixed port, not port 0")));
        }
    }
    if let Some(voters) = settings.role_flags.voters.filter(|voters| voters.is_multiple_of(2)) {
        return Err(StartError::Voters { voters });
    }

    settings.heartbeat_interval = settings.heartbeat_interval.max(Duration::from_millis(100));
    settings.verify_interval = settings.verify_interval.clamp(Duration::from_secs(1), YEAR);
    settings.hook_timeout = settings.hook_timeout.min(YEAR);
    settings.on_start_timeout = settings.on_start_timeout.map(|timeout| timeout.min(YEAR));
    settings.extra_response_time = settings.extra_response_time.min(YEAR);
    settings.requests_max = settings.requests_max.clamp(1, Semaphore::MAX_PERMITS);
    Ok(())
}

fn check_unattended(unattended: &Unattended) -> Result<(), &'static str> {
    match unattended.address {
        None if unattended.name.is_some() || unattended.has_join_token() => {
            Err("Builder::member_name and Builder::join_token need Builder::auto_init")
        }
        Some(_) if unattended.register.is_some() || unattended.bootstrap.is_some() => {
            Err("Builder::auto_init cannot be combined with a bootstrap file or a ticket")
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extreme_values_are_moved_into_their_ranges() {
        let mut settings = Settings {
            heartbeat_interval: Duration::ZERO,
            verify_interval: Duration::ZERO,
            hook_timeout: Duration::MAX,
            on_start_timeout: Some(Duration::MAX),
            requests_max: 0,
            ..Settings::new("state".into())
        };
        validate(&mut settings).unwrap();
        assert_eq!((settings.heartbeat_interval.as_millis(), settings.verify_interval.as_secs()), (100, 1));
        assert_eq!((settings.hook_timeout, settings.on_start_timeout, settings.requests_max), (YEAR, Some(YEAR), 1));
    }
}
