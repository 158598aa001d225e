//! Old names of public items, kept so that existing code compiles. Do not use them in new code.

use quorate_model::BackfillId;
use quorate_wire::request::Attribution;
use quorate_wire::view::{BackfillAccepted, BackfillView, WorkflowView};

use crate::Client;
use crate::error::Error;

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

impl Client {
    #[doc(hidden)]
    pub async fn backfill_of(&self, id: BackfillId) -> Result<BackfillView, Error> {
        self.get_backfill(id).await
    }

    #[doc(hidden)]
    pub async fn steer_backfill(
        &self,
        id: BackfillId,
        verb: &str,
        attribution: &Attribution,
    ) -> Result<BackfillAccepted, Error> {
        self.control_backfill(id, verb, attribution).await
    }

    #[doc(hidden)]
    pub async fn version_of(&self, name: &str, number: u32) -> Result<WorkflowView, Error> {
        self.workflow_version(name, number).await
    }
}
