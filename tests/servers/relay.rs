//! A relay that lets a test read or change the bytes that a server sends.

use std::io::{Read, Write, copy};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread::spawn;

/// Starts a relay to the port `upstream`, and returns its own port. `on_reply` gets each piece that the server sends.
/// The relay listens until the test program ends.
pub fn start(upstream: u16, on_reply: impl Fn(&mut [u8]) + Clone + Send + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("an address").port();
    spawn(move || {
        for client in listener.incoming().flatten() {
            let on_reply = on_reply.clone();
            spawn(move || serve(&client, upstream, on_reply));
        }
    });
    port
}

fn serve(
    mut client: &TcpStream,
    upstream: u16,
    on_reply: impl Fn(&mut [u8]),
) -> std::io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", upstream))?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut from, mut to) = (client.try_clone()?, server.try_clone()?);
    spawn(move || {
        let _ = copy(&mut from, &mut to);
        to.shutdown(Shutdown::Both)
    });
    let mut buffer = vec![0; 1 << 16];
    while let count @ 1.. = server.read(&mut buffer)? {
        on_reply(&mut buffer[..count]);
        client.write_all(&buffer[..count])?;
    }
    client.shutdown(Shutdown::Both)
}
