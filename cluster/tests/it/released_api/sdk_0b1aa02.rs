//! What `flux` gained in commit 0b1aa02.

use std::{convert::Infallible, fmt::Debug, ops::Deref, sync::Arc, time::Duration};

use flux::{
    Changes, Channel, Client, Discovery, Error, Instance, KeyUpdate, KeyWatch, Picked, Placement, Settings,
    SettingsWatch, Target, Update, Watch,
};
use futures_util::Stream;
use tonic::transport::{self, Endpoint};
use tower::discover::{Change, Discover};

use super::send;

implement!([Clone + Sync]: Discovery, Target);
implement!([Sync + Deref<Target = Instance>]: Picked, Target);
implement!([Unpin + Stream<Item = Result<Change<String, Target>, Infallible>>]: Changes);
implement!([Discover<Key = String, Service = Target, Error = Infallible>]: Changes);
implement!([Unpin + Stream<Item = Result<Update, Error>>]: Watch);
implement!([Unpin + Stream<Item = Result<KeyUpdate, Error>>]: KeyWatch);
implement!([Unpin + Stream<Item = Settings>]: SettingsWatch);

fields! {
    Placement { runs_command: bool }
}

const _: fn(&Client, &str) -> Discovery = Client::discover;
const _: fn(&Discovery) -> Vec<Arc<Instance>> = Discovery::instances;
const _: fn(&Discovery) -> Changes = Discovery::changes;
const _: fn(&Target) -> Picked = Target::open;
const _: fn(&Picked) = Picked::failed;

#[expect(dead_code, reason = "it only has to compile")]
async fn discovery(pay: Discovery, time: Duration) -> Result<(), Error> {
    let _: Picked = send(pay.pick()).await?;
    let _: Channel = pay.channel(move |endpoint: Endpoint| Ok::<_, transport::Error>(endpoint.timeout(time)));
    let () = send(pay.close()).await;
    Ok(())
}
