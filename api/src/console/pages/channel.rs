//! The notification channels page, with each channel's delivery status.

use askama::Template;
use quorate_wire::page::Page;
use quorate_wire::view::ChannelView;

use crate::console::actions::Act;
use crate::console::context::Visit;
use crate::console::render::{Drawn, draw};
use crate::console::widgets;

#[derive(Template)]
#[template(path = "channels.html")]
struct ChannelsPage<'a> {
    visit: &'a Visit,
    channels: Page<ChannelView>,
}

/// `GET /channels`.
pub(crate) async fn page(visit: Visit) -> Drawn {
    let channels = visit.get_page("/v1/channels", &[]).await?;
    draw(&ChannelsPage { visit: &visit, channels })
}
