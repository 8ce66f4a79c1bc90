//! Port reservations, and ways to shut a socket down immediately.
//!
//! Closing a socket is not enough: while another thread spawns a child, the child holds a copy of every socket from its
//! fork to its exec, which keeps the connection or the listener alive.

use std::io;
use std::net::{Ipv4Addr, Shutdown, SocketAddrV4, TcpListener, TcpStream};

use socket2::{Domain, SockRef, Socket, Type};

/// A loopback port held by a socket that is bound but never listens.
///
/// All sockets here set SO_REUSEADDR, so the intended server can still listen on the port. Linux never assigns a bound
/// port to a bind to port 0 or to an outgoing connection, in any process. Connections are refused while nothing
/// listens. A server or a proxy can therefore restart on the same port without a race.
///
/// Other systems do not let two such sockets share an address, so there the port is only known to have been free.
pub struct ReservedPort {
    port: u16,
    _socket: Option<Socket>,
}

impl ReservedPort {
    /// Any free port.
    pub fn any() -> io::Result<Self> {
        Self::bind(0)
    }

    /// Reserves the given port.
    pub fn exactly(port: u16) -> io::Result<Self> {
        Self::bind(port)
    }

    fn bind(port: u16) -> io::Result<Self> {
        let socket = reusable(port)?;
        let address = socket.local_addr()?.as_socket();
        let port = address.expect("a TCP socket has an address").port();
        Ok(Self {
            port,
            _socket: cfg!(target_os = "linux").then_some(socket),
        })
    }

    pub fn number(&self) -> u16 {
        self.port
    }

    /// Listens on the port. This may be called again once the previous listener is dropped.
    pub fn listen(&self) -> io::Result<TcpListener> {
        let socket = reusable(self.port)?;
        socket.listen(1024)?;
        Ok(socket.into())
    }
}

fn reusable(port: u16) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&SocketAddrV4::new(Ipv4Addr::LOCALHOST, port).into())?;
    Ok(socket)
}

/// Makes the port refuse connections, even if another process holds a copy of the listener.
pub fn stop_listening(listener: &TcpListener) {
    let _ = SockRef::from(listener).shutdown(Shutdown::Both);
}

/// Sends RST to the peer now, even if another process holds a copy of the stream.
#[cfg(target_os = "linux")]
pub fn reset(stream: &TcpStream) {
    use std::os::fd::AsRawFd;

    let nowhere = libc::sockaddr {
        sa_family: libc::AF_UNSPEC as libc::sa_family_t,
        sa_data: [0; 14],
    };
    let length = size_of::<libc::sockaddr>() as libc::socklen_t;
    // SAFETY: the descriptor is open and `nowhere` outlives the call. Connecting to AF_UNSPEC aborts the connection.
    unsafe { libc::connect(stream.as_raw_fd(), &nowhere, length) };
}

/// Sends RST to the peer when the last copy of the stream is closed.
#[cfg(not(target_os = "linux"))]
pub fn reset(stream: &TcpStream) {
    let _ = SockRef::from(stream).set_linger(Some(std::time::Duration::ZERO));
}
