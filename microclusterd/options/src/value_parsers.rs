//! Parses the values of flags that have a range.

use std::time::Duration;

use microcluster::BackupSchedule;

use crate::duration::parse_duration;

pub fn positive(text: &str) -> Result<Duration, String> {
    match parse_duration(text).map_err(|e| e.to_string())? {
        Duration::ZERO => Err("the duration must be longer than 0 s".into()),
        duration => Ok(duration),
    }
}

pub(crate) fn log_interval(text: &str) -> Result<Duration, String> {
    let interval = parse_duration(text).map_err(|e| e.to_string())?;
    let is_allowed = BackupSchedule::LOG_INTERVALS.contains(&interval);
    is_allowed.then_some(interval).ok_or_else(|| "the interval must be between 100ms and 1h".into())
}

pub fn voters(text: &str) -> Result<usize, String> {
    match text.parse::<usize>().map_err(|e| e.to_string())? {
        count if count % 2 == 1 => Ok(count),
        _ => Err("an even number of voters tolerates no more failures than one voter fewer; use an odd number".into()),
    }
}

pub(crate) fn server_origin(text: &str) -> Result<(String, String), String> {
    let (server, origin) = text.split_once('=').ok_or("name the server first, as in http=https://app.example.org")?;
    Ok((server.trim().to_owned(), origin.trim().to_owned()))
}
