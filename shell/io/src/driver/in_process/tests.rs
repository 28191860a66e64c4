use super::pipe::CAPACITY;
use super::*;
use std::io::{self, ErrorKind, IoSlice, Read as _, Write as _};

const PEER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::BROADCAST), 7);

fn now<T>(poll: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
    poll(&mut Context::from_waker(Waker::noop()))
}

fn send(driver: &mut DriverEnd, bytes: &[u8], begins_request: bool) -> io::Result<usize> {
    block_on(|cx| driver.poll_write(cx, &[IoSlice::new(bytes)], begins_request))
}

fn receive(driver: &mut DriverEnd) -> Result<Vec<u8>, ErrorKind> {
    block_on(|cx| driver.poll_read(cx, 1)).map(Vec::from).map_err(|error| error.kind())
}

#[test]
fn bytes_arrive_in_order_across_threads_and_after_a_half_close() {
    let (mut driver, mut stream) = pair(PEER);
    let sent: Vec<u8> = (0..=250).cycle().take(5 * CAPACITY + 3).collect();
    let echo = thread::spawn(move || {
        let mut all = Vec::new();
        stream.read_to_end(&mut all).unwrap();
        all.chunks(70_001).for_each(|chunk| stream.write_all(chunk).unwrap());
    });
    let mut rest = &sent[..];
    while !rest.is_empty() {
        rest = &rest[send(&mut driver, rest, false).unwrap()..];
    }
    driver.finish();
    let chunks = std::iter::repeat_with(|| receive(&mut driver).unwrap());
    assert!(chunks.take_while(|chunk| !chunk.is_empty()).flatten().eq(sent));
    echo.join().unwrap();
}

#[test]
fn a_writer_waits_when_the_pipe_is_full() {
    let (mut driver, stream) = pair(PEER);
    let bytes = vec![0; CAPACITY];
    let slices = [IoSlice::new(b"a"), IoSlice::new(&bytes)];
    assert!(matches!(now(|cx| stream.poll_write(cx, &slices)), Poll::Ready(Ok(CAPACITY))));
    assert!(now(|cx| stream.poll_write(cx, &slices)).is_pending());
    let freed = receive(&mut driver).unwrap().len();
    assert_eq!((&stream).write_vectored(&slices).unwrap(), freed);
}

#[test]
fn an_unfinished_connection_ends_with_a_reset() {
    let (mut driver, mut stream) = pair(PEER);
    send(&mut driver, b"part", false).unwrap();
    drop(driver);
    let mut read = Vec::new();
    assert_eq!(stream.read_to_end(&mut read).unwrap_err().kind(), ErrorKind::ConnectionReset);
    assert_eq!(read, b"part");
    assert_eq!(stream.write(b"late").unwrap_err().kind(), ErrorKind::BrokenPipe);

    for unread in [false, true] {
        let (mut driver, mut stream) = pair(PEER);
        stream.write_all(b"part").unwrap();
        if unread {
            send(&mut driver, b"ignored", false).unwrap();
            drop(stream);
        } else {
            stream.reset();
        }
        assert_eq!(receive(&mut driver).unwrap(), b"part");
        assert_eq!(receive(&mut driver), Err(ErrorKind::ConnectionReset));
    }
}

#[test]
fn closed_connection_counts_as_refused_only_if_the_request_is_unread() {
    let (mut driver, mut stream) = pair(PEER);
    send(&mut driver, b"POST", true).unwrap();
    stream.finish();
    assert_eq!(receive(&mut driver), Err(ErrorKind::ConnectionRefused));
    assert_eq!(stream.read(&mut [0; 4]).unwrap_err().kind(), ErrorKind::ConnectionReset);

    let (mut driver, mut stream) = pair(PEER);
    send(&mut driver, b"POST", true).unwrap();
    stream.read_exact(&mut [0; 1]).unwrap();
    drop(stream);
    assert_eq!(receive(&mut driver), Err(ErrorKind::ConnectionReset));
}

#[test]
fn a_dial_completes_when_it_is_accepted_and_fails_when_the_listener_is_dropped() {
    let (dialer, listener) = service_pair();
    let dialer = Arc::new(dialer);
    let dial = || Arc::clone(&dialer).connect(PEER);
    drop(dial());
    let first = dial();
    let second = dial();
    assert!(now(|cx| first.poll_connect(cx)).is_pending());
    assert_eq!(listener.accept_blocking().unwrap().peer_addr(), PEER);
    assert!(matches!(now(|cx| first.poll_connect(cx)), Poll::Ready(Ok(()))));
    drop(listener);
    for refused in [second, dial()] {
        let error = block_on(|cx| refused.poll_connect(cx)).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
    }
}

#[test]
fn accept_returns_none_when_the_dialer_is_dropped() {
    let (dialer, listener) = service_pair();
    let acceptor = thread::spawn(move || listener.accept_blocking());
    drop(dialer);
    assert!(acceptor.join().unwrap().is_none());
}
