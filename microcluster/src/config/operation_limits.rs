//! How many records of requests the cluster keeps for one caller, and for how long.

use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub struct OperationLimits {
    pub records: u64,
    pub bytes: u64,
    pub retention: Duration,
}

impl OperationLimits {
    /// The size limit of a stored response, with its headers. A request reserves this much until it has responded.
    pub(crate) const RESPONSE_BYTES_MAX: usize = 64 << 10;
    const BYTES_MIN: u64 = 2 * Self::RESPONSE_BYTES_MAX as u64;

    pub(crate) fn check(&self) -> Result<(), String> {
        if self.records == 0 || self.bytes < Self::BYTES_MIN {
            return Err(format!(
                "operation_records_max (--operation-record-count) must be at least 1, and operation_bytes_max \
                 (--operation-record-bytes) at least {}",
                Self::BYTES_MIN
            ));
        }
        if !(1..=365 * 86_400).contains(&self.retention.as_secs()) {
            return Err(
                "operation_retention (--operation-record-retention) must be between one second and 365 days".to_owned()
            );
        }
        Ok(())
    }
}

impl Default for OperationLimits {
    fn default() -> Self {
        OperationLimits { records: 100_000, bytes: 64 << 20, retention: Duration::from_hours(24) }
    }
}
