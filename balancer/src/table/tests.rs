use super::*;
use crate::pool::{Address, Endpoint, HealthStatus};

/// Returns a table with a route to `leads_to`, and one endpoint per service, named after that service.
fn table(leads_to: &str, services: &[&str]) -> Table {
    let pool = |name: &&str| -> (Arc<str>, Arc<Pool>) {
        let address = Address { host: "127.0.0.1".into(), port: 80, base_path: String::new(), is_tls: false };
        let endpoint = Arc::new(Endpoint::new(1, name, name, address));
        let entry = Entry::new(endpoint, 100, HealthStatus::Up, String::new());
        ((*name).into(), Arc::new(Pool::new(1, vec![entry])))
    };
    let services: Services = services.iter().map(pool).collect();
    let pools = [services.get(leads_to).cloned().unwrap_or_default()].into_iter().collect();
    let selector = Selector::of(leads_to);
    Table { pools, services, ..Table::without_pools(Arc::new(Routes::over(vec![selector]))) }
}

#[test]
fn old_route_uses_current_endpoints_of_its_service() {
    let older = table("a", &["a", "b"]);
    let ids = |now: &Table| {
        older.pool(0, now).entries().iter().map(|e| e.endpoint.id.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(ids(&table("b", &["a", "b"])), ["a"]);
    assert_eq!(ids(&table("b", &["b"])), [""; 0], "the service was removed");
}
