//! Tests the dead letters tab: live updates, edits, bulk replays and their marks.

use super::{start, unique};
use crate::browser::Browser;
use crate::tap_and_replay::{Pipeline, word};

const RESULT: &str = "[aria-label=Replay]";

async fn keep_an_edit_until_it_is_discarded(browser: &Browser) {
    browser.click("Open letter 0:0").await;
    browser.fill("Value as text", "edited").await;
    browser.click("Open letter 0:130").await;
    browser.sees("dialog", "Discard your edit?").await;
    browser.click("Cancel").await;
    let value = "return [...document.querySelectorAll('textarea')].at(-1).value";
    assert_eq!(browser.run(value, &[]).await, "edited");

    browser.click("Open letter 0:130").await;
    browser.click("Discard").await;
    browser.sees("h2", "Letter 0:130").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_are_replayed_in_bulk_once_and_unsent_ones_have_a_reason() {
    let (cluster, browser) = start().await;
    let name = unique(&cluster);
    let pipeline = Pipeline::start(&cluster, &name, &["{broken"]).await;
    browser
        .open(&format!(
            "{}/ui#/connectors/{name}/dead_letters",
            cluster.rest.base
        ))
        .await;
    browser.sees("h2", "Value converter: 1 letter").await;
    pipeline.append_words(0..130);
    browser.sees("h2", "Transformation: 130 letters").await;
    keep_an_edit_until_it_is_discarded(&browser).await;

    // These fail again, and get new dead letters.
    browser.click("Send all again").await;
    browser.sees("dialog", "Send 130 letters again").await;
    browser.click("Send").await;
    browser.sees(RESULT, "Sent 130 letters").await;
    browser.sees("h2", "260 letters, 130 replayed").await;
    browser.click("Show 210 more").await;
    browser.click("Open replayed letter 0:1").await;
    browser.sees("h2 .badge", "Replayed").await;
    browser.click("Send again").await;
    browser.sees("dialog", "already been replayed").await;
    browser.click("Cancel").await;

    // The replay covers the letters of older pages too.
    pipeline.append_words(130..1_100);
    pipeline.expect_dead_letter(1_230).await;
    pipeline.accept_words().await;
    browser.sees("h2", "1,000 letters on this page").await;
    browser.click("Send all causes again").await;
    browser.click("Send").await;
    browser.sees(RESULT, "Replay complete").await;
    browser.sees(RESULT, "Sent 1,100 letters").await;
    browser.sees(RESULT, "Skipped 130 already replayed letters").await;
    browser
        .sees(&format!("{RESULT} li"), "0:0 it would fail again")
        .await;
    pipeline.expect_values((0..1_100).map(word)).await;

    browser.click("Older").await;
    browser.sees("h2", "230 letters on this page, 230 replayed").await;
    browser.click("Send all again").await;
    browser.click("Send").await;
    browser.sees(RESULT, "Sent no letters").await;
    browser.assert_no_faults().await;
}
