//! Rolling upgrades: the cluster version, and the hold that keeps a rollback possible.

use axum::Json;
use axum::response::IntoResponse;
use quorate_model::command::{PutSetting, UpgradeCluster};
use quorate_model::format::{Since, UPGRADE_HOLD};
use quorate_model::{Command, FormatVersion, SettingValue};
use quorate_wire::request::Empty;
use quorate_wire::view::UpgradeView;

use crate::server::context::AppState;
use crate::server::request::{RequestContext, WriteRequest};
use crate::server::response::ApiResult;

pub(super) async fn get(context: RequestContext) -> ApiResult {
    context.query(&[])?;
    Ok(Json(view(&context.app).await).into_response())
}

pub(super) async fn hold(write: WriteRequest) -> ApiResult {
    let Empty {} = write.read()?;
    let name = UPGRADE_HOLD.parse().expect("the constant is a valid name");
    let value = SettingValue::Variable(quorate_model::Json::new(&true.into()));
    let hold =
        Command::PutSetting(PutSetting { name, value, expected: None, workflows: Since(None) });
    let done = write.commit(Ok(hold)).await?;
    done.check_visible(&write.context.app)?;
    // Report an upgrade that the leader proposed just before it saw the hold.
    write.context.app.backend.catch_up().await?;
    Ok(done.on(Json(view(&write.context.app).await)))
}

pub(super) async fn finalize(write: WriteRequest) -> ApiResult {
    let Empty {} = write.read()?;
    let upgrade = UpgradeCluster { to: FormatVersion::LATEST, release_hold: true };
    let done = write.commit(Ok(Command::UpgradeCluster(upgrade))).await?;
    done.check_visible(&write.context.app)?;
    Ok(done.on(Json(view(&write.context.app).await)))
}

async fn view(app: &AppState) -> UpgradeView {
    let members = app.backend.member_versions().await;
    let members = members.into_iter().map(Into::into).collect();
    let (version, held) =
        app.with_state(|state| (state.cluster_version(), state.is_upgrade_held()));
    let supported_version = FormatVersion::LATEST.0.into();
    UpgradeView { cluster_version: version.0.into(), supported_version, held, members }
}
