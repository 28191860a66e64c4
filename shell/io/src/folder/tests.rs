use super::download::Download;
use super::root::change_time;
use super::*;
use crate::driver::in_process::{Connection as _, block_on};
use bytes::BytesMut;
use std::fs;
use std::io::IoSlice;

/// A server for a temporary folder.
struct Fixture(Arc<Server>);

impl Fixture {
    fn new(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("pico-{name}-{}", std::process::id()));
        fs::create_dir_all(&path).unwrap();
        Self(Arc::new(Server::new(Site { path, spa: false, mount_prefix: None })))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.site.path.join(name)
    }

    fn connect(&self, request: &str) -> Connection {
        let mut connection = Connection::new(Arc::clone(&self.0));
        send(&mut connection, request);
        connection
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0.site.path);
    }
}

fn send(connection: &mut Connection, text: &str) {
    let slices = [IoSlice::new(text.as_bytes())];
    assert_eq!(block_on(|cx| connection.poll_write(cx, &slices, true)).unwrap(), text.len());
}

fn receive(connection: &mut Connection, capacity: usize) -> Vec<u8> {
    block_on(|cx| connection.poll_read(cx, capacity)).unwrap().to_vec()
}

/// Returns the start of the body of a response with status 200.
fn receive_start(connection: &mut Connection) -> Vec<u8> {
    let mut bytes = receive(connection, 1);
    assert!(bytes.starts_with(b"HTTP/1.1 200 "), "{}", String::from_utf8_lossy(&bytes));
    let end = bytes.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap();
    bytes.split_off(end + 4)
}

#[test]
fn file_is_read_only_as_far_as_the_agent_has_capacity() {
    let folder = Fixture::new("capacity");
    let content: Vec<u8> = (0..=250).cycle().take(1_000_000).collect();
    fs::write(folder.path("large"), &content).unwrap();
    fs::write(folder.path("small"), "small").unwrap();
    let mut connection = folder.connect("GET /large HTTP/1.1\r\n\r");
    send(&mut connection, "\n");
    let mut body = receive_start(&mut connection);
    for capacity in [1, 5_000, usize::MAX].into_iter().cycle() {
        let bytes = receive(&mut connection, capacity);
        assert!((1..=capacity.min(256 << 10) + 1024).contains(&bytes.len()), "{capacity}");
        body.extend(bytes);
        if body.len() >= content.len() {
            break;
        }
    }
    assert!(body.iter().eq(&content));
    send(&mut connection, "GET /small HTTP/1.1\r\n\r\n");
    assert_eq!(receive_start(&mut connection), b"small");
}

#[test]
fn request_body_is_never_taken_for_a_request() {
    let folder = Fixture::new("body");
    fs::write(folder.path("small"), "small").unwrap();
    let mut connection = folder.connect("GET /small HTTP/1.1\r\ncontent-length: 99\r\n\r\nGET");
    assert_eq!(receive_start(&mut connection), b"small");
    send(&mut connection, "GET /small HTTP/1.1\r\n\r\n");
    assert!(receive(&mut connection, 1).is_empty());
}

#[test]
fn download_never_continues_in_a_file_that_has_replaced_its_own() {
    let folder = Fixture::new("replaced");
    fs::write(folder.path("file"), "old").unwrap();
    fs::write(folder.path("next"), "newer").unwrap();
    let root = Root::new(&folder.path("")).unwrap();
    let (open, _) = root.open(&root.find_file(&[], "file").unwrap()).unwrap();
    assert!(open.location.reopen().is_ok());
    fs::rename(folder.path("next"), folder.path("file")).unwrap();
    assert!(open.location.reopen().is_err());
    let mut bytes = BytesMut::new();
    Download::new(open, 1..3).read(&mut bytes, 10).unwrap();
    assert_eq!(bytes, "ld");
}

#[test]
fn file_with_the_same_inode_and_times_but_other_content_is_not_reopened() {
    let folder = Fixture::new("rebuilt");
    let path = folder.path("file");
    let build = |text: &str| {
        fs::write(&path, text).unwrap();
        fs::File::open(&path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        change_time(&path.metadata().unwrap())
    };
    let first = build("old");
    let root = Root::new(&folder.path("")).unwrap();
    let (open, _) = root.open(&root.find_file(&[], "file").unwrap()).unwrap();
    // The clock of a file system advances in ticks.
    while build("new") == first {}
    assert!(open.location.reopen().is_err());
}

#[test]
fn directory_that_becomes_a_link_before_it_is_listed_is_checked_again() {
    let folder = Fixture::new("swapped");
    fs::create_dir(folder.path("public")).unwrap();
    fs::create_dir_all(folder.path(".private/secret")).unwrap();
    let mut connection = folder.connect("GET /public/ HTTP/1.1\r\n\r\n");
    let mut polls = 0;
    let response = block_on(|cx| {
        // The first poll starts the lookup, and the second starts the listing.
        polls += 1;
        if polls == 2 {
            fs::remove_dir(folder.path("public")).unwrap();
            std::os::unix::fs::symlink(".private", folder.path("public")).unwrap();
        }
        connection.poll_read(cx, 1)
    });
    assert!(response.unwrap().starts_with(b"HTTP/1.1 404 "));
}

#[test]
fn huge_directory_is_listed_up_to_the_limit() {
    let folder = Fixture::new("huge");
    // Links are much quicker to create than files.
    fs::write(folder.path(".file"), "").unwrap();
    for number in 0..10_100 {
        fs::hard_link(folder.path(".file"), folder.path(&format!("{number:05}"))).unwrap();
    }
    fs::create_dir(folder.path("z")).unwrap();
    let page = receive_start(&mut folder.connect("GET / HTTP/1.1\r\n\r\n"));
    let page = String::from_utf8(page).unwrap();
    let listed = page.split("<a href=\"").skip(1).filter_map(|rest| rest.split('"').next());
    let files = (0..9_999).map(|number| format!("{number:05}"));
    assert!(listed.eq(["z/".to_owned()].into_iter().chain(files)));
    assert!(page.contains("Only the first 10000"));
}
