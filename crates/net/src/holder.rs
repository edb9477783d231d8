//! Asks the kernel which local user owns the other end of a loopback connection.
//!
//! Invariant: an owner is reported only for a socket that a process has open. The kernel attributes closed and not yet
//! accepted sockets to root.

use std::io::{self, BufRead, BufReader, Read};
use std::net::{IpAddr, SocketAddr};
use std::sync::LazyLock;

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpStream;

/// The uid that the kernel reports for any user who is not mapped in this process's user namespace.
const OVERFLOW_USER: u32 = 65_534;

/// Whether [`OVERFLOW_USER`] can only mean the real user with that uid, who is usually named `nobody`.
static ARE_ALL_USERS_MAPPED: LazyLock<bool> =
    LazyLock::new(|| std::fs::read_to_string("/proc/self/uid_map").is_ok_and(|map| maps_all_users(&map)));

// From sock_diag(7) and netlink(7).
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const AF_NETLINK: i32 = 16;
const NETLINK_SOCK_DIAG: i32 = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
const REQUEST_BYTES: u32 = 72;
/// The offsets of the `inet_diag_msg` fields in a response.
const PORTS_AT: usize = 20;
const USER_AT: usize = 80;
const INODE_AT: usize = 84;

/// Returns whether a user has full control over this process, as root or as the process's own user.
pub(crate) fn is_admin(user: u32) -> bool {
    user == 0 || (user == rustix::process::geteuid().as_raw() && (user != OVERFLOW_USER || *ARE_ALL_USERS_MAPPED))
}

/// Returns whether the contents of a `uid_map` file leave no user unmapped. See user_namespaces(7).
fn maps_all_users(uid_map: &str) -> bool {
    uid_map.split_whitespace().eq(["0", "0", "4294967295"])
}

/// Returns the uid of the peer, or `None` if the peer is remote or no process has its socket open.
pub(crate) async fn of(stream: &TcpStream) -> Option<u32> {
    let canonical = |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
    let theirs = canonical(stream.peer_addr().ok()?);
    let ours = canonical(stream.local_addr().ok()?);
    if !theirs.ip().is_loopback() {
        return None;
    }
    let user = match ask_kernel(theirs, ours) {
        Ok(user) => user,
        // Some kernels and sandboxes lack sock_diag. Fall back to the `/proc` tables, which are slow because they list
        // every socket.
        Err(_) => tokio::task::spawn_blocking(move || read_tables(theirs, ours)).await.ok()?,
    };
    // After a reset, another user may have connected from the same port, so discard the result unless still connected.
    user.filter(|_| stream.peer_addr().is_ok())
}

/// Looks up the owner of the socket at `theirs` that is connected to `ours`. The kernel replies during `send`, so this
/// does not block.
fn ask_kernel(theirs: SocketAddr, ours: SocketAddr) -> io::Result<Option<u32>> {
    let ports = [theirs.port().to_be_bytes(), ours.port().to_be_bytes()].concat();
    let mut request = Vec::new();
    request.extend(REQUEST_BYTES.to_ne_bytes());
    request.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request.extend(NLM_F_REQUEST.to_ne_bytes());
    // The sequence number and sender id are zero.
    request.extend([0; 8]);
    request.extend([if theirs.is_ipv4() { AF_INET } else { AF_INET6 }, IPPROTO_TCP, 0, 0]);
    // Match any socket state.
    request.extend([0xff; 4]);
    request.extend(&ports);
    for address in [theirs, ours] {
        request.extend(octets(address.ip()).into_iter().chain(std::iter::repeat(0)).take(16));
    }
    // Match any interface and any cookie.
    request.extend([0; 4]);
    request.extend([0xff; 8]);

    let mut socket = Socket::new(Domain::from(AF_NETLINK), Type::DGRAM, Some(Protocol::from(NETLINK_SOCK_DIAG)))?;
    socket.set_nonblocking(true)?;
    socket.send(&request)?;
    let mut answer = [0; 512];
    let length = socket.read(&mut answer)?;
    if length < INODE_AT + 4 || answer[4..6] != SOCK_DIAG_BY_FAMILY.to_ne_bytes() {
        return Err(io::ErrorKind::NotFound.into());
    }
    let number = |at: usize| u32::from_ne_bytes([answer[at], answer[at + 1], answer[at + 2], answer[at + 3]]);
    // If the connection does not exist, the kernel returns the socket listening on that port instead.
    let is_meant = answer[PORTS_AT..PORTS_AT + 4] == ports[..];
    Ok((is_meant && number(INODE_AT) != 0).then(|| number(USER_AT)))
}

fn read_tables(theirs: SocketAddr, ours: SocketAddr) -> Option<u32> {
    let as_v6 = |address: SocketAddr| match address.ip() {
        IpAddr::V4(ip) => SocketAddr::new(ip.to_ipv6_mapped().into(), address.port()),
        IpAddr::V6(_) => address,
    };
    let read = |path: &str, theirs, ours| {
        let lines = BufReader::new(std::fs::File::open(path).ok()?).lines().map_while(Result::ok);
        find(lines, theirs, ours)
    };
    read("/proc/net/tcp", theirs, ours).or_else(|| read("/proc/net/tcp6", as_v6(theirs), as_v6(ours)))
}

/// Finds the socket's owner in the lines of `/proc/net/tcp`.
fn find(mut lines: impl Iterator<Item = String>, theirs: SocketAddr, ours: SocketAddr) -> Option<u32> {
    let theirs = written(theirs);
    let ours = written(ours);
    lines.find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, local, remote, _, _, _, _, user, _, inode, ..] if local == theirs && remote == ours && inode != "0" => {
            user.parse().ok()
        }
        _ => None,
    })
}

/// Formats an address as it appears in `/proc/net/tcp`.
fn written(address: SocketAddr) -> String {
    let octets = octets(address.ip());
    let words: String = octets.as_chunks().0.iter().map(|word| format!("{:08X}", u32::from_ne_bytes(*word))).collect();
    format!("{words}:{:04X}", address.port())
}

fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn the_user_namespace_of_a_container_leaves_users_unmapped() {
        assert!(maps_all_users("         0          0 4294967295\n"));
        for map in ["", "0 0 65536\n", "0 1000 1\n1 100000 65536\n"] {
            assert!(!maps_all_users(map), "{map}");
        }
    }

    #[tokio::test]
    async fn the_owner_of_a_socket_is_known_only_while_it_is_open() {
        let own = Some(rustix::process::geteuid().as_raw());
        for address in ["127.0.0.1:0", "[::1]:0"] {
            // Not every machine has IPv6.
            let Ok(listener) = TcpListener::bind(address).await else { continue };
            let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (server, theirs) = listener.accept().await.unwrap();
            let ours = server.local_addr().unwrap();
            assert_eq!((of(&server).await, of(&client).await), (own, own));
            assert!(ask_kernel(theirs, ours).ok().is_none_or(|user| user == own));
            drop(client);
            // A process spawned by another test may briefly inherit the socket.
            server.readable().await.unwrap();
            assert_eq!((of(&server).await, read_tables(theirs, ours)), (None, None), "closed, it is not root's");
        }
    }

    #[test]
    fn the_socket_table_yields_the_user_of_the_requested_endpoint() {
        let [client, server, closed] = [40_000, 6123, 40_001].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let line = |local, remote, user, inode| {
            format!(
                " 1: {} {} 01 00000000:00000000 00:00000000 00000000 {user} 0 {inode} 1",
                written(local),
                written(remote)
            )
        };
        let table = [line(server, client, 0, 7), line(client, server, 1000, 8), line(closed, server, 0, 0)];
        assert_eq!(find(table.clone().into_iter(), client, server), Some(1000));
        assert_eq!(find(table.into_iter(), closed, server), None);
    }
}
