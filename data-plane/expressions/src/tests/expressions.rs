//! Tests of Towpath's types and functions, and of the errors.

use super::*;

fn order() -> ConnectRecord {
    let mut schema = fields(
        "id int32, price decimal, weight float, email string, note? string, tags strings, day Date, \
         at MicroTimestamp, zoned ZonedTimestamp, opens MicroTime",
    );
    schema["fields"][4]["default"] = "none".into();
    let payload = json!({
        "id": 2, "price": 19.99, "weight": 0.1, "email": "ada@example.org", "note": null, "tags": ["a", "b"],
        "day": 20_484, "at": 1_769_903_940_123_456_i64, "zoned": "2026-02-01T00:59:00.123456+01:00", "opens": 32_400_000_000_i64,
    });
    let mut record = record(&schema, &payload);
    record.headers.add("tenant", None, "first".into());
    record.headers.add("tenant", None, "last".into());
    record
}

fn test(condition: &str) -> Result<bool, String> {
    let config = ConfigMap::from_iter([("condition", condition)]);
    let outcome = crate::condition::new(&config).and_then(|mut predicate| predicate.test(&order()));
    outcome.map_err(|error| error.message().to_owned())
}

#[test]
fn logical_types_and_added_functions_have_their_documented_results() {
    for condition in [
        "value.price == 19.99 && 19.99 == value.price && 20 > value.price && value.price in [1, 19.99]",
        "string(value.price * 1.19) == '23.7881' && string(2 * value.price) == '39.98'",
        "string(decimal('0.1') + 0.2) == '0.3' && string(-value.price % 5) == '-4.99'",
        "string(value.price / 4) == '4.9975' && string(decimal(100) / 0.01) == '10000'",
        "string(decimal(2) / 3).startsWith('0.6666666666666666666666666666666666')",
        "[2.5, -2.5, 2.4].map(x, int(decimals.round(x))) == [3, -3, 2] && string(decimals.round(1250, -2)) == '1300'",
        "string(decimals.round(1.005, 2)) == '1.01' && string(decimal('1e-8')) == '0.00000001'",
        "decimals.round(2.5 * 1.19, 2) == 2.98 && decimals.round((value.id + 5) * 1.15, 1) == 8.1 && decimal(7 / 2) == 3.5",
        "!'١'.matches(r'\\d') && 'a_1 b'.matches(r'^[\\w-]{1,255}\\b\\s\\S$') && r'\\d'.matches(r'^\\\\d$')",
        "decimal('1e40') > value.price && value.price > decimal('1e-40') && decimal('-1e40') < 0",
        "value.id * 1.5 == 3 && value.id + 1u == 3 && value.weight == 0.1 && 7 / 2 == 3",
        "value.note == null && !has(value.note) && !has(value.note.a.b) && !has(value.other) && has(value.id)",
        "coalesce(value.note, value.note + '!', key.id, headers.other, 'x') == 'x' && coalesce(value.note) == null",
        "headers.tenant == 'last' && headers['tenant'] == 'last' && size(headers) == 1 && !('other' in headers)",
        "topic == 'orders' && partition == null && timestamp == null && key == null",
        "value.at == value.zoned && string(value.at) == '2026-01-31T23:59:00.123456Z'",
        "value.day == timestamp('2026-01-31T00:00:00Z') && value.opens == duration('9h')",
        "timestamp(value.at, 'micros') == value.at && timestamp(value.id * 500, 'millis') == timestamp(1)",
        "formatTime(value.at, \"d MMM yyyy 'at' HH:mm:ss.SSSSSS XXX\", 'Asia/Tokyo') == '1 Feb 2026 at 08:59:00.123456 +09:00'",
        "parseTime('31.01.2026', 'dd.MM.yyyy') == value.day && parseTime('2026-01-31 09', 'yyyy-MM-dd HH', '+09:00') == value.day",
        "parseTime('2026-01-31 00:00Z', 'yyyy-MM-dd HH:mmXXX', 'Asia/Tokyo') == value.day",
        "regexReplace(value.email, r'(\\w)\\w*@', '$1st$$@') == 'ast$@example.org'",
        "value.email.split('', 3) == ['a', 'd', 'a@example.org'] && value.tags.join('-') == 'a-b'",
        "toJson({'p': value.price, 'd': value.day, 'b': b'a', 't': value.tags}) == \
         '{\"p\":19.99,\"d\":\"2026-01-31T00:00:00Z\",\"b\":\"YQ==\",\"t\":[\"a\",\"b\"]}' && toJson(value.note) == null",
        "value.tags.map(value, value + value).exists(x, [1].all(y, x == 'bb')) && value['i' + 'd'] == 2",
        "now() == now() && now() > value.day && uuid() != uuid() && type(value.price) == decimal",
    ] {
        assert_eq!(test(condition), Ok(true), "{condition}");
    }
}

#[test]
fn hmac_is_sha_256_in_hexadecimal() {
    // Test case 2 of RFC 4231.
    let input = record(&Json::Null, &json!({"text": "what do ya want for nothing?"}));

    let hashed = output("set.value.text=hmac(value.text)\nhmac.secret=Jefe", input);

    assert_eq!(
        hashed["text"],
        "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843"
    );
}

#[test]
fn mismatch_is_an_error_with_position_and_types_but_no_data() {
    for (condition, expected) in [
        (
            "value.id == '2'",
            "at column 10 (`==`): `==` cannot be applied to (int, string)",
        ),
        ("value.email != 1", "(string, int)"),
        ("value.id in ['2']", "(int, string)"),
        ("value.note < 100", "(null, int); test for null"),
        ("value.id == 'ada'", "(int, string)"),
        ("headers.tenant == 1", "set `header.converter`"),
        (
            "parseTime('1/2/2' + string(value.id), 'd/M/yyyy') > now()",
            "does not match",
        ),
        (
            "parseTime('2026-01-01 +9' + string(value.id), 'yyyy-MM-dd Z') > now()",
            "does not match",
        ),
        ("value.day > 20000", "(timestamp, int)"),
        (
            "true &&\n  value.totl > 1",
            "at line 2, column 3 (`value.totl > 1`): the record has no `totl`",
        ),
        ("coalesce(value.totl, true)", "no `totl`"),
        (
            "coalesce(value.note > 1 || value.id > 'a', true)",
            "(int, string)",
        ),
        ("value.note.size > 1", "the parent of `size` is null"),
        (
            "value.email.domain == 'a'",
            "the parent of `domain` has the type string",
        ),
        (
            "value.email",
            "must be true or false, but its result has the type string",
        ),
        ("int(value.email) > 0", "`int` got text that is no number"),
        ("{'a': 1}[value.email] > 0", "at column 9"),
        (
            "parseTime(value.email, 'yyyy') > now()",
            "does not match the pattern",
        ),
        (
            "parseTime('2026-02-' + string(value.id * 15), 'yyyy-MM-dd') > now()",
            "no valid date",
        ),
        ("value.price / (value.id - 2) > 0", "`/` divides by zero"),
        ("9223372036854775807 + value.id > 0", "out of range"),
    ] {
        let message = test(condition).unwrap_err();

        assert_contains(&message, &["`condition`", expected]);
        assert!(
            !message.contains("ada") && !message.contains("19.99"),
            "{message}"
        );
    }
}

#[test]
fn validation_points_at_the_mistake() {
    for (condition, expected) in [
        ("value.id = 2", "at column 10 (`= 2`): write `==` to compare"),
        ("'é' == 'e' AND true", "at column 12 (`AND true`): write `&&`"),
        ("value.id >", "at column 11: the expression is incomplete"),
        ("value.a == 'x", "at column 12: the string has no closing quote"),
        (
            "'é' == totl",
            "at column 8 (`totl`): `totl` is not one of the variables",
        ),
        (
            "topic.lowerAsci() == ''",
            "at column 7 (`lowerAsci() ==`): there is no function `lowerAsci`; did you mean `lowerAscii`?",
        ),
        ("trim(topic) == ''", "write `x.trim()`"),
        ("topic.substring() == ''", "takes 1 or 2 argument(s)"),
        (
            "topic.matches('(')",
            "the pattern of `matches` is invalid: unclosed group",
        ),
        ("topic.matches(value.email)", "must be text in quotes"),
        ("regexReplace(topic, '(a)', '$2') == ''", "the number of a group"),
        (
            "formatTime(now(), 'YYYY') == ''",
            "has `YYYY`, which is not one of yyyy",
        ),
        ("now().getHours('Mars/Base') > 0", "unknown time zone"),
        ("now() > timestamp('2026-01-31')", "at column 9 (`timestamp(`)"),
        ("hmac(topic) == ''", "needs the key `hmac.secret`"),
        ("offset > 0", "a predicate gets no `offset`"),
        ("has(value)", "has()"),
        (" ", "is empty"),
    ] {
        let warnings =
            crate::condition::config_def().warnings(&ConfigMap::from_iter([("condition", condition)]));

        assert!(warnings[0].is_blocking);
        assert_contains(&warnings[0].message, &[expected]);
    }
}

#[test]
fn expressions_at_the_limits_run_and_those_beyond_are_refused() {
    let nested = |levels| format!("{}true{}", "dyn(".repeat(levels), ")".repeat(levels));
    let chained = |terms| vec!["value.id"; terms].join(" + ") + " > 0";
    for condition in [nested(46), chained(46), vec!["true"; 2_000].join(" && ")] {
        assert_eq!(test(&condition), Ok(true));
    }

    let doubling = format!("value.tags{}", ".map(x, [x, x, x, x])".repeat(20));
    let hundred = format!("'{}'.split('')", "x".repeat(100));
    for (condition, expected) in [
        (nested(50), "more than 48 levels"),
        (nested(3_000), "more than 48 levels"),
        (chained(1_000), "more than 48 levels"),
        ("[".repeat(16_000), "more than 48 levels"),
        (format!("1{} > 0", ".a".repeat(8_000)), "more than 48 levels"),
        (format!("'{}' == ''", "x".repeat(17_000)), "exceeds 16 KiB"),
        (
            format!("{hundred}.all(a, {hundred}.all(b, {hundred}.all(c, true)))"),
            "100,000 iterations",
        ),
        (
            format!("topic{} == ''", ".replace('', topic)".repeat(20)),
            "16 MiB",
        ),
        (format!("toJson({doubling}) == ''"), "16 MiB"),
        (format!("{doubling} == {doubling}"), "16 MiB"),
        (
            "decimal('1e' + string(value.id * 999999999)) > 0".to_owned(),
            "10,000 digits",
        ),
    ] {
        assert_contains(&test(&condition).unwrap_err(), &[expected]);
    }
}
