//! The policies for a task whose worker is lost or cannot reach a leader.

use quorate_model::workflow::{OnLost, OnMasterLoss};

use crate::section::{Item, Reader};

/// `on_master_loss: continue`.
pub(crate) fn on_master_loss<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> OnMasterLoss {
    const CHOICES: [(&str, OnMasterLoss); 2] =
        [("stop", OnMasterLoss::Stop), ("continue", OnMasterLoss::Continue)];
    reader.one_of(item, &CHOICES, "value for `on_master_loss`")
}

/// `on_lost: hold`.
pub(crate) fn on_lost<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> OnLost {
    const CHOICES: [(&str, OnLost); 3] =
        [("retry", OnLost::Retry), ("fail", OnLost::Fail), ("hold", OnLost::Hold)];
    reader.one_of(item, &CHOICES, "value for `on_lost`")
}
