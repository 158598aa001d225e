//! Old names of public items, kept so that existing code compiles. Do not use them in new code.

#[doc(hidden)]
pub use crate::run::ApprovalDecision as Answered;
#[doc(hidden)]
pub use crate::run::TaskDecision as Decided;
#[doc(hidden)]
pub use crate::run::WorkflowRef as What;
#[doc(hidden)]
pub use quorate_wire::request::Attribution as Words;
#[doc(hidden)]
pub use quorate_wire::request::CreateBackfillRequest as BackfillWish;
#[doc(hidden)]
pub use quorate_wire::request::CreateTokenRequest as TokenWish;
