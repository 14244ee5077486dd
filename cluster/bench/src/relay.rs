//! A TCP relay that delays its data, as a network between data centres does. It uses threads, because tokio's timers are
//! only accurate to a millisecond.

use std::{
    io::{self, Read as _, Write as _},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

const READ_BYTES: usize = 64 << 10;
/// The reads that wait for their time in each direction.
const READS_IN_FLIGHT: usize = 1_024;

/// Returns an address that leads to `to`, with `round_trip` added. The relay lasts as long as this process.
pub(crate) fn start(to: SocketAddr, round_trip: Duration) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for caller in listener.incoming().flatten() {
            // A failure closes the caller's connection.
            let _ = TcpStream::connect(to).and_then(|called| {
                forward(&caller, &called, round_trip / 2)?;
                forward(&called, &caller, round_trip / 2)
            });
        }
    });
    Ok(address)
}

/// Copies in the background until either side closes.
fn forward(from: &TcpStream, to: &TcpStream, delay: Duration) -> io::Result<()> {
    let (mut from, mut to) = (from.try_clone()?, to.try_clone()?);
    to.set_nodelay(true)?;
    let (sent, in_flight) = mpsc::sync_channel(READS_IN_FLIGHT);
    thread::spawn(move || {
        let mut buffer = vec![0; READ_BYTES];
        while let Ok(count @ 1..) = from.read(&mut buffer)
            && sent.send((Instant::now() + delay, buffer[..count].to_vec())).is_ok()
        {}
    });
    thread::spawn(move || {
        let _ = in_flight.iter().try_for_each(|(due, data): (Instant, Vec<u8>)| {
            #[expect(clippy::disallowed_methods, reason = "the delay is the purpose")]
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&data)
        });
        to.shutdown(Shutdown::Both)
    });
    Ok(())
}
