#![allow(clippy::disallowed_methods, reason = "real sockets")]

use super::*;
use futures::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

async fn listener(connections: usize, idle_after: Duration) -> Bounded<TcpListener> {
    Bounded::new(TcpListener::bind("127.0.0.1:0").await.unwrap(), "test", connections, idle_after)
}

async fn dial(listener: &Bounded<TcpListener>) -> TcpStream {
    TcpStream::connect(listener.inner.local_addr().unwrap()).await.unwrap()
}

/// Returns both ends of a connection on which the client has sent one byte.
async fn used(listener: &Bounded<TcpListener>) -> (TcpStream, Tracked<TcpStream>) {
    let mut client = dial(listener).await;
    let (mut server, _) = listener.accept().await.unwrap();
    client.write_u8(1).await.unwrap();
    server.read_u8().await.unwrap();
    (client, server)
}

fn is_evicted(stream: &mut Tracked<TcpStream>) -> bool {
    stream.read_u8().now_or_never().is_some_and(|read| read.unwrap_err().kind() == io::ErrorKind::ConnectionAborted)
}

#[tokio::test]
async fn the_longest_idle_connection_is_evicted_and_a_busy_one_never() {
    let listener = listener(3, Duration::ZERO).await;
    let (_a, mut busy) = used(&listener).await;
    let request = busy.activity().begin_request();
    let (_b, mut older) = used(&listener).await;
    let (_c, mut newer) = used(&listener).await;
    listener.evict_longest_idle();
    assert_eq!([&mut busy, &mut older, &mut newer].map(is_evicted), [false, true, false]);
    listener.evict_longest_idle();
    listener.evict_longest_idle();
    assert_eq!([&mut busy, &mut newer].map(is_evicted), [false, true]);
    drop(request);
    listener.evict_longest_idle();
    assert!(is_evicted(&mut busy));
}

#[tokio::test]
async fn a_request_that_begins_after_the_eviction_cancels_it() {
    let listener = listener(1, Duration::ZERO).await;
    let (_client, mut server) = used(&listener).await;
    listener.evict_longest_idle();
    drop(server.activity().begin_request());
    assert!(!is_evicted(&mut server));
}

#[tokio::test]
async fn a_silent_connection_gives_its_slot_to_a_new_one_while_a_recently_used_one_stays() {
    let listener = listener(2, Duration::from_secs(3600)).await;
    let (_peer, mut recently_used) = used(&listener).await;
    let _silent_client = dial(&listener).await;
    let (mut silent, _) = listener.accept().await.unwrap();
    let client = dial(&listener).await;
    let (closed, accepted) = tokio::join!(async move { silent.read_u8().await }, listener.accept());
    assert_eq!(closed.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
    assert_eq!(accepted.unwrap().1, client.local_addr().unwrap());
    assert!(!is_evicted(&mut recently_used));
}

#[tokio::test]
async fn a_cancelled_accept_keeps_the_waiting_connection() {
    let listener = listener(1, Duration::from_secs(3600)).await;
    let first = used(&listener).await;
    let client = dial(&listener).await;
    while listener.waiting.lock().await.is_none() {
        assert!(tokio::time::timeout(Duration::from_millis(10), listener.accept()).await.is_err());
    }
    drop(first);
    assert_eq!(listener.accept().await.unwrap().1, client.local_addr().unwrap());
}

#[test]
fn scrapes_take_descriptors_only_from_the_http_port_and_from_what_is_unused() {
    let half = |limit| HttpBudget::shared(limit).scrapes;
    assert_eq!([Some(1024), Some(4096), Some(19_456), Some(35_840), None].map(half), [192, 768, 8192, 16_384, 16_384]);
}
