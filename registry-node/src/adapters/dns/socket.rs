//! A UDP socket that responds from the address at which a query arrived.
//!
//! On a wildcard address the kernel would choose the source of a response by its routes. On a host with several addresses,
//! or with a virtual one, the client would then discard the response.

use std::{
    io::{self, IoSlice, IoSliceMut},
    net::SocketAddr,
    os::fd::AsRawFd,
};

use nix::{
    cmsg_space,
    libc::{in_pktinfo, in6_pktinfo},
    sys::socket::{
        ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
    },
};
use tokio::{io::Interest, net::UdpSocket};

/// The server's socket.
pub struct Socket {
    socket: UdpSocket,
    /// The buffer for the destination of a datagram. `None` if the socket has only one address.
    control: Option<Vec<u8>>,
}

/// The two addresses of a query.
#[derive(Clone, Copy)]
pub struct Path {
    pub peer: SocketAddr,
    /// `None` if the socket has only one address.
    local: Option<Local>,
}

#[derive(Clone, Copy)]
enum Local {
    V4(in_pktinfo),
    V6(in6_pktinfo),
}

impl Socket {
    pub async fn bind(address: SocketAddr) -> io::Result<Socket> {
        let socket = UdpSocket::bind(address).await?;
        match address {
            _ if !address.ip().is_unspecified() => return Ok(Socket { socket, control: None }),
            SocketAddr::V4(_) => setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?,
            SocketAddr::V6(_) => setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?,
        }
        Ok(Socket { socket, control: Some(cmsg_space!(in6_pktinfo)) })
    }

    /// Receives a datagram, and returns its length. Cancel-safe.
    pub async fn receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, Path)> {
        let Socket { socket, control } = self;
        let Some(control) = control else {
            let (length, peer) = socket.recv_from(buffer).await?;
            return Ok((length, Path { peer, local: None }));
        };
        let receive = || {
            let mut buffers = [IoSliceMut::new(buffer)];
            let message = recvmsg::<SockaddrStorage>(
                socket.as_raw_fd(),
                &mut buffers,
                Some(control),
                MsgFlags::empty(),
            )?;
            // Without an interface, the routes choose the one for the response.
            let local = message.cmsgs()?.find_map(|control| match control {
                ControlMessageOwned::Ipv4PacketInfo(info) => {
                    Some(Local::V4(in_pktinfo { ipi_ifindex: 0, ..info }))
                }
                ControlMessageOwned::Ipv6PacketInfo(info) => {
                    Some(Local::V6(in6_pktinfo { ipi6_ifindex: 0, ..info }))
                }
                _ => None,
            });
            let peer = message.address.as_ref().and_then(socket_address);
            let peer = peer.ok_or_else(|| io::Error::other("a datagram has no source address"))?;
            Ok((message.bytes, Path { peer, local }))
        };
        socket.async_io(Interest::READABLE, receive).await
    }

    /// Sends a response back along `path`.
    pub async fn send(&self, response: &[u8], path: &Path) -> io::Result<()> {
        let Some(local) = &path.local else {
            return self.socket.send_to(response, path.peer).await.map(drop);
        };
        let send = || {
            let source = match local {
                Local::V4(info) => ControlMessage::Ipv4PacketInfo(info),
                Local::V6(info) => ControlMessage::Ipv6PacketInfo(info),
            };
            let (buffers, peer) = ([IoSlice::new(response)], SockaddrStorage::from(path.peer));
            sendmsg(self.socket.as_raw_fd(), &buffers, &[source], MsgFlags::empty(), Some(&peer))?;
            Ok(())
        };
        self.socket.async_io(Interest::WRITABLE, send).await
    }
}

fn socket_address(address: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = address.as_sockaddr_in().map(|address| SocketAddr::V4((*address).into()));
    v4.or_else(|| address.as_sockaddr_in6().map(|address| SocketAddr::V6((*address).into())))
}
