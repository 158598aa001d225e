//! Decides how often a failed delivery is worth trying.
//!
//! A channel sends its messages in order, so a message that can never succeed must be dropped. A
//! message that failed only because of an outage or a wrong setting should wait for the repair.

use serde_json::Value;

/// How often to try a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// Until it succeeds. The failure has nothing to do with the message.
    Forever,
    /// This many times in all.
    Tries(u32),
}

impl Retry {
    /// The receiver rejected the message itself.
    pub const NEVER: Self = Self::Tries(1);
    /// The receiver probably rejected the message itself. The tries take seven seconds.
    pub const BRIEFLY: Self = Self::Tries(4);
    /// The receiver or the channel's settings probably need a repair. The tries take a day.
    pub const FOR_A_DAY: Self = Self::Tries(300);
}

/// The error codes of a service that reports errors in the response body.
#[derive(Clone, Copy, Debug)]
pub(super) struct ErrorCodes {
    /// The JSON field with the code.
    field: &'static str,
    /// Rate limits and overload.
    busy: &'static [i64],
    /// A wrong token, signature or keyword, or a disabled bot.
    misconfigured: &'static [i64],
}

pub(super) const DINGTALK: ErrorCodes = ErrorCodes {
    field: "errcode",
    busy: &[-1, 90_030, 130_101, 410_100],
    misconfigured: &[300_001, 300_005, 310_000, 400_101, 400_102, 400_106],
};

pub(super) const WECOM: ErrorCodes =
    ErrorCodes { field: "errcode", busy: &[-1, 45_009, 45_033], misconfigured: &[93_000, 93_004] };

pub(super) const FEISHU: ErrorCodes = ErrorCodes {
    field: "code",
    busy: &[11_232, 11_233, 230_020],
    misconfigured: &[19_001, 19_007, 19_021, 19_022, 19_024],
};

/// Classifies a response that did not confirm the delivery.
pub(super) fn classify(codes: Option<&ErrorCodes>, status: u16, body: &str) -> Retry {
    if matches!(status, 408 | 429 | 502..=504) {
        return Retry::Forever;
    }
    // Feishu reports a rate limit with status 400, so the code counts before the status.
    let coded = codes.and_then(|codes| {
        Some((codes, serde_json::from_str::<Value>(body).ok()?.get(codes.field)?.as_i64()?))
    });
    match (coded, status) {
        (Some((codes, code)), _) if codes.busy.contains(&code) => Retry::Forever,
        (Some((codes, code)), _) if codes.misconfigured.contains(&code) => Retry::FOR_A_DAY,
        (Some(_), ..500) => Retry::BRIEFLY,
        (None, 400 | 410 | 413 | 422) => Retry::NEVER,
        _ => Retry::FOR_A_DAY,
    }
}
