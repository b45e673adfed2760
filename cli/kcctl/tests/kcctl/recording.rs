//! Exchanges with Kafka Connect 4.3.1, recorded in `tests/golden/rest-4.3.1.jsonl`.

use serde_json::Value;

/// A recorded exchange, with its number in the file. The source `src` and the sink `snk` exist, and `nope` does not.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Recorded {
    ServerInfo = 0,
    NoConnectors = 2,
    Plugins = 7,
    FileSourceKeys = 9,
    UnknownPluginKeys = 15,
    ValidateWithoutName = 19,
    ValidateValidSource = 20,
    ValidateUnknownClass = 25,
    ValidateInvalidSink = 28,
    CreateSrc = 38,
    CreateSrcAgain = 39,
    CreateUnknownClass = 52,
    CreateWithoutTopic = 53,
    DeleteNameWithSpace = 64,
    DeleteNameWithSlash = 67,
    Names = 87,
    Statuses = 88,
    Src = 93,
    SrcConfig = 94,
    SrcStatus = 95,
    SrcTasks = 96,
    SrcTopics = 97,
    SrcOffsets = 98,
    Snk = 103,
    SnkStatus = 105,
    SnkTasks = 106,
    SnkTopics = 107,
    Nope = 113,
    NopeStatus = 115,
    NopeTopics = 117,
    PutSrc = 123,
    PatchSrc = 128,
    DeleteBrandnew = 135,
    DeleteBrandnewAgain = 136,
    PauseSrc = 140,
    ResumeSrc = 143,
    PauseNope = 145,
    RestartNopeTask = 149,
    RestartUnknownTask = 150,
    RestartSrc = 152,
    RestartSrcWithTasks = 153,
    RestartSrcOnlyFailed = 154,
    RestartSrcTask = 156,
    ResetRunningSrc = 158,
    StopSrc = 159,
    SrcStatusStopped = 160,
    AlterSrcOffsets = 163,
    ResetSrcOffsets = 172,
    SnkOffsets = 180,
    StopSnk = 181,
    BadSinkStatus = 207,
    DeleteSrc = 219,
    DeleteSnk = 220,
}

/// Returns the request, status and body of an exchange.
pub(crate) fn recorded(exchange: Recorded) -> (String, u16, Value) {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/rest-4.3.1.jsonl");
    let (text, n) = (std::fs::read_to_string(path).unwrap(), exchange as usize);
    let line: Value = serde_json::from_str(text.lines().nth(n).unwrap()).unwrap();
    assert_eq!(line["n"], n);
    let status = u16::try_from(line["status"].as_u64().unwrap()).unwrap();
    (
        line["request"].as_str().unwrap().to_owned(),
        status,
        line["body"].clone(),
    )
}
