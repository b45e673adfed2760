//! Tests the framing of messages across reads and buffers.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use towpath_database::socket::READ_BYTES;

use super::*;

fn frame(size: usize) -> Vec<u8> {
    let length = u32::try_from(size + 4).unwrap().to_be_bytes();
    [b"D", &length[..], &vec![size.to_le_bytes()[0]; size]].concat()
}

#[tokio::test]
async fn messages_of_any_size_survive_any_fragmentation() {
    let sizes = [
        0,
        1,
        300,
        READ_BYTES - 320,
        7,
        READ_BYTES,
        9 * READ_BYTES + 3,
        2,
        2,
    ];

    for fragment in [997, 8192, 4 * READ_BYTES] {
        let (mut writer, mut reader) = tokio::io::duplex(fragment);
        let bytes = sizes.map(frame).concat();
        let read = async {
            let mut inbox = Inbox::default();
            for size in sizes {
                let body = loop {
                    match inbox.try_next().unwrap() {
                        Some(frame) => break frame.body,
                        None => inbox.fill(&mut reader).await.unwrap(),
                    }
                };
                assert!(body == frame(size)[HEADER_BYTES..], "{size}");
            }
            assert!(inbox.buffer.capacity() <= READ_BYTES);
        };
        tokio::join!(writer.write_all(&bytes), read).0.unwrap();
    }
}

#[tokio::test]
async fn one_fill_gathers_small_reads_and_messages_share_its_buffer() {
    let bytes = frame(95).repeat(1000);
    let mut stream = AsyncReadExt::chain(&bytes[..150], &bytes[150..]);
    let mut inbox = Inbox::default();
    inbox.fill(&mut stream).await.unwrap();
    let frames: Vec<_> = std::iter::from_fn(|| inbox.try_next().unwrap()).collect();
    assert_eq!(frames.len(), 1000);
    assert_eq!(
        frames[999].body.as_ptr().addr() - frames[0].body.as_ptr().addr(),
        99_900
    );
}

#[tokio::test]
async fn a_stream_that_ends_inside_a_message_is_a_transient_error() {
    for mut stream in [&b"D\0\0"[..], &frame(20)[..12], b"D\x7F\xFF\xFF\xFFabc"] {
        let mut inbox = Inbox::default();
        inbox.fill(&mut stream).await.unwrap();
        assert!(inbox.try_next().unwrap().is_none());
        let error = inbox.fill(&mut stream).await.unwrap_err();
        assert!(error.is_transient() && error.to_string().contains("middle of a message"));
        assert!(inbox.buffer.capacity() <= READ_BYTES);
    }
}

#[tokio::test]
async fn a_length_that_is_too_small_is_an_error() {
    let mut inbox = Inbox::default();
    inbox.fill(&mut &b"D\0\0\0\x03"[..]).await.unwrap();
    assert!(inbox.try_next().is_err());
}
