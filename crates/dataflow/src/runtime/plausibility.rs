//! Recognises watermarks that must stem from a wrong timestamp.

use weir_types::event_time::IMPLAUSIBLE_LEAD_MS;

use weir_operators::clock::Clock;

/// Returns the time after which a timestamp must be wrong.
pub(crate) fn plausible_until_ms() -> i64 {
    Clock::Machine.now_ms().saturating_add(IMPLAUSIBLE_LEAD_MS)
}

/// Limits a watermark that has ignored the inputs with the watermarks `idle_ms`. An implausible one would make all of their
/// later rows late, so it needs the consent of every input.
pub(crate) fn limited_by_idle(watermark_ms: i64, idle_ms: impl Iterator<Item = i64>) -> i64 {
    let limit_ms = plausible_until_ms();
    if watermark_ms <= limit_ms {
        return watermark_ms;
    }
    idle_ms.filter(|idle_ms| *idle_ms <= limit_ms).max().unwrap_or(watermark_ms)
}
