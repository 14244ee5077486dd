//! Lists the instances of a service, then watches them for changes.
//!
//! With `cargo cluster up` running, start it with `cargo run -p flux --example discover -- hello`.

use flux::{Client, View};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let service = std::env::args().nth(1).unwrap_or_else(|| "hello".to_owned());
    let client = Client::connect(["http://127.0.0.1:8081", "http://127.0.0.1:8181"])?;

    // A single linearizable read.
    let now = client.list(Some(&service)).await?;
    println!("revision {}: {} instances of {service}", now.revision, now.value.len());

    // A watch. While the registry is unreachable, the view keeps its last state.
    let mut watch = client.watch(Some(&service));
    let mut view = View::default();
    loop {
        if view.apply(&watch.next().await) {
            let urls: Vec<&str> = view.instances().values().map(|i| i.url.as_str()).collect();
            println!("revision {}: {}", view.revision(), urls.join(" "));
        }
    }
}
