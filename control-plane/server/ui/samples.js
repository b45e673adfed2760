// Sample records for the preview of transforms: built-in ones, and those from a tap.

import { get, parseExactly, path } from "./api.js";

/** @typedef {{ format: string, text: string, is_cut: boolean } | null} Content */
/**
 * @typedef {object} TappedRecord
 * @property {string} topic
 * @property {number} partition
 * @property {unknown} timestamp_ms
 * @property {unknown} offset
 * @property {Content} key
 * @property {Content} value
 * @property {{ name: string, value: Content }[]} headers
 */

const TAPPED_RECORDS = 5;
/** A constant, so that a sample does not change when the form is redrawn. */
const TIME_MS = Date.now();

/**
 * A struct schema in JsonConverter's notation.
 * @param {string} name
 * @param {Record<string, string | object>} fields The type or the schema of each field.
 */
const struct = (name, fields) => ({
  type: "struct",
  name,
  optional: true,
  fields: Object.entries(fields).map(([field, type]) => ({ field, ...(typeof type === "string" ? { type } : type) })),
});

/** @param {string} topic */
function changeEvent(topic) {
  const row = struct("shop.public.orders.Value", { id: "int32", customer: "string" });
  const source = struct("Source", { db: "string", table: "string", ts_ms: "int64" });
  const envelope = { before: row, after: row, source, op: "string", ts_ms: "int64" };
  return {
    topic,
    key: { id: 7 },
    value: {
      before: null,
      after: { id: 7, customer: "Ada" },
      source: { db: "shop", table: "orders", ts_ms: TIME_MS },
      op: "c",
      ts_ms: TIME_MS,
    },
    key_schema: struct("shop.public.orders.Key", { id: "int32" }),
    value_schema: struct("shop.public.orders.Envelope", envelope),
  };
}

/**
 * Whether the configuration has a Debezium connector or transform, whose records need a schema.
 * @param {Record<string, string>} config
 */
export const usesDebezium = (config) =>
  Object.entries(config).some(([key, value]) => /\.(class|type)$/.test(key) && value?.includes("io.debezium."));

/**
 * A record of the kind that the configuration is likely to process.
 * @param {Record<string, string>} config
 */
export function sampleFor(config) {
  const topic = (config.topics ?? config.topic ?? config["kafka.topic"])?.split(",")[0].trim();
  if (usesDebezium(config)) return changeEvent(topic || `${config["topic.prefix"] || "shop"}.public.orders`);
  return { topic: topic || "orders", timestamp: TIME_MS, key: "7", value: { id: 7, customer: "Ada", card: "4111" } };
}

/** @param {Content} content */
const dataOf = (content) => (content?.format === "json" ? parseExactly(content.text) : (content?.text ?? null));

/**
 * Reads the newest records of a connector's topics, as samples. Truncated records are skipped.
 * @param {string} connector
 * @param {boolean} withOffsets Only a sink's records have an offset.
 */
export async function tapSamples(connector, withOffsets) {
  /** @type {{ records: TappedRecord[] }} */
  const { records } = await get(path`connectors/${connector}/records?limit=${TAPPED_RECORDS}`);
  const whole = records.filter(({ key, value }) => !key?.is_cut && !value?.is_cut);
  if (!whole.length)
    throw new Error(
      records.length
        ? `The newest records of ${connector} are too large for a tap. Paste a record instead.`
        : `The topics of ${connector} have no records yet.`,
    );
  return whole.map((record) => ({
    topic: record.topic,
    partition: record.partition,
    offset: withOffsets ? record.offset : undefined,
    timestamp: record.timestamp_ms,
    key: dataOf(record.key),
    value: dataOf(record.value),
    headers: record.headers.map(({ name, value }) => ({ [name]: dataOf(value) })),
  }));
}
