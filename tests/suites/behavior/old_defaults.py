"""Sets the keys whose defaults have changed since the recordings, as `CHANGELOG.md` advises."""

JSON = "org.apache.kafka.connect.json.JsonConverter"
REPLACES_NULLS = {"replace.null.with.default": "true"}
FILLS_NULLS = {"ignore.default.for.nullables": "false"}
# By a part of the plugin's class name. The first match applies.
OLD_DEFAULTS = {
    "JsonConverter": REPLACES_NULLS,
    "CloudEventsConverter": {"json.replace.null.with.default": "true"},
    "AvroConverter": FILLS_NULLS,
    "JsonSchemaConverter": FILLS_NULLS,
    "ProtobufConverter": FILLS_NULLS | {"optional.for.nullables": "false"},
    "ExtractNewRecordState": REPLACES_NULLS,
    ".connect.jdbc.JdbcSinkConnector": REPLACES_NULLS,
}
# New search mappings have this format, and no key restores the old ones.
DATE_FORMAT = ', "format": "strict_date_time||epoch_millis||strict_date_optional_time"'
# ClickHouse's views show only the decimal places that the values need.
SHOWN_DECIMAL, STORED_DECIMAL = "Decimal(76, 10)", "Decimal(76, 26)"
# The two `char(4)` values of ClickHouse's recording, and what an ordered copy now stores for them.
PADDED_VALUES = {'"a  <20>", "true"': '"a", "true"', '"   <20>", "false"': '"<empty>", "false"'}


def without_padding(recording: str) -> str:
    for padded, trimmed in PADDED_VALUES.items():
        recording = recording.replace(padded, trimmed)
    return recording


def as_before(output: str) -> str:
    """Undoes the intended changes that have no key."""
    return output.replace(DATE_FORMAT, "").replace(SHOWN_DECIMAL, STORED_DECIMAL)


def with_old_defaults(config: dict[str, str]) -> dict[str, str]:
    config = {"key.converter": JSON, "value.converter": JSON} | config
    added: dict[str, str] = {}
    for key, value in config.items():
        if key.endswith(("connector.class", ".converter", ".type")):
            prefix = "" if key == "connector.class" else f"{key.removesuffix('.type')}."
            old = next((keys for part, keys in OLD_DEFAULTS.items() if part in value), {})
            added |= {prefix + name: default for name, default in old.items()}
    return added | config
