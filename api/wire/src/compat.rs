//! Old names of public items, kept so that existing code compiles. Do not use them in new code.

pub(crate) mod error {
    #[doc(hidden)]
    pub use crate::error::ValidationIssue as Fault;
}

pub(crate) mod view {
    #[doc(hidden)]
    pub use crate::view::AuditRecordView as DeedView;
    #[doc(hidden)]
    pub use crate::view::MetricsSampleView as VitalView;
    #[doc(hidden)]
    pub use crate::view::ScheduleOutcomeView as TickView;
    #[doc(hidden)]
    pub use crate::view::ScheduledTimeView as InstantView;
    #[doc(hidden)]
    pub use crate::view::SearchKind as Find;
    #[doc(hidden)]
    pub use crate::view::TrendBucketView as StretchView;
    #[doc(hidden)]
    pub use crate::view::ValidationResult as Validity;
}
