// A key or value: in one line, or whole as decoded JSON, text, hex or Base64.

import { h } from "../dom.js";
import { bytes, printable } from "../format.js";
import { indentJson } from "../json.js";
import { badge, button, copyButton, muted, notice } from "../widgets.js";

const PREVIEW_CHARS_MAX = 240;
const PREVIEW_BYTES_MAX = 48;
const LINE_BYTES = 16;
/** A longer document is indented, but not coloured. */
const COLOURED_TOKENS_MAX = 5000;

/** @typedef {NonNullable<Payload>} Present */

/** Binary data can be valid UTF-8. Coloured logs have escapes. @param {Present} payload */
const isBinary = ({ text }) =>
  text === undefined || /(?![\t\n\r])\p{Cc}/u.test(text.replaceAll("\u001b[", ""));

/** Returns all bytes, or at least the first `count`. @param {Present} payload */
function bytesOf({ text, base64 = "" }, count = Infinity) {
  if (text !== undefined) return [...new TextEncoder().encode(text.slice(0, count + 1))];
  return Array.from(atob(base64.slice(0, 4 * count)), (it) => it.charCodeAt(0));
}

/** @param {number[]} data */
const hex = (data) => data.map((it) => it.toString(16).padStart(2, "0")).join(" ");

/** @param {number[]} data */
const latin1 = (data) => data.map((it) => String.fromCharCode(it)).join("");

/** @param {number[]} data */
function hexDump(data) {
  const lines = [];
  for (let at = 0; at < data.length; at += LINE_BYTES) {
    const line = data.slice(at, at + LINE_BYTES);
    const text = latin1(line).replace(/[^ -~]/g, ".");
    lines.push(`${at.toString(16).padStart(4, "0")}  ${hex(line).padEnd(3 * LINE_BYTES)} ${text}`);
  }
  return lines.join("\n");
}

/** @param {Present} payload */
const isInteger = (payload) => /^int\d+$/.test(payload.decoded_as ?? "");

/** Marks a format that the user has not chosen and no schema id names. @param {Present} payload */
const guess = (payload) => payload.is_guess && muted(` ${payload.decoded_as} (a guess)`);

/**
 * Shows the start of a payload, or `item`, which stands for an OTLP record.
 * @param {Payload} payload @param {string} [item] @returns {Child}
 */
export function preview(payload, item) {
  if (!payload) return muted("null");
  if (payload.size === 0) return muted("empty");
  const { decoded, text = "", schema_id: id } = payload;
  if (decoded === undefined && isBinary(payload)) {
    const start = hex(bytesOf(payload, PREVIEW_BYTES_MAX).slice(0, PREVIEW_BYTES_MAX));
    const kind = id ? `schema id ${id}` : "binary";
    return [muted(`${kind}, ${bytes(payload.size)} `), h("code", {}, start)];
  }
  const line = h("code", {}, printable((item ?? decoded ?? text).slice(0, PREVIEW_CHARS_MAX)));
  const type = payload.type_name && muted(`${printable(payload.type_name.replace(/.*\./, ""))} `);
  if (isInteger(payload)) return [line, guess(payload)];
  // A long line is cut at its end, so the mark of a guess goes before it.
  return [guess(payload), payload.is_guess && " ", type, line];
}

/** Shows the whole value of a header. @param {Payload} payload */
export function headerValue(payload) {
  if (!payload) return muted("null");
  const cut = payload.is_truncated && [" ", badge(`Cut here, of ${bytes(payload.size)}`, "warn")];
  if (isBinary(payload)) {
    const number = payload.decoded && [h("code", {}, payload.decoded), guess(payload), " "];
    return [number, muted("hex "), h("code", {}, hex(bytesOf(payload))), cut];
  }
  return [h("code", {}, printable(payload.text ?? "")), cut];
}

/** Returns the forms in which a payload can be shown, the best first. @param {Present} payload */
function viewsOf(payload) {
  const { decoded, text } = payload;
  /** @type {Record<string, () => string>} */
  const views = {};
  if (decoded !== undefined) views.Decoded = () => decoded;
  if (!isBinary(payload)) views.Text = () => text ?? "";
  views.Hex = () => hexDump(bytesOf(payload));
  views.Text ??= () => new TextDecoder().decode(new Uint8Array(bytesOf(payload)));
  views.Base64 = () => btoa(latin1(bytesOf(payload)));
  return views;
}

/**
 * Returns a function that draws a payload. A view is formatted once, when it is chosen.
 * @param {string} label @param {Payload} payload @returns {() => Child}
 */
export function payloadSection(label, payload) {
  if (!payload) return () => h("h3", {}, label, muted("null"));
  const views = viewsOf(payload);
  /** @param {string} chosen @returns {Child} */
  const draw = (chosen) => {
    const text = views[chosen]();
    const isCut = chosen === "Decoded" ? payload.is_decoded_truncated : payload.is_truncated;
    const choices = Object.keys(views).map((view) =>
      button(view, () => (drawn = draw(view)), { "aria-pressed": view === chosen }),
    );
    const title = [
      label,
      muted(bytes(payload.size)),
      payload.decoded_as &&
        badge(`${payload.is_guess ? "Guessed" : "Read"} as ${payload.decoded_as}`),
      payload.type_name && badge(printable(payload.type_name)),
      payload.schema_id &&
        badge(`${isInteger(payload) ? "Or schema" : "Schema"} id ${payload.schema_id}`),
      isCut && badge("Cut here; an export has up to 2 MiB", "warn"),
      h("span.segments", { role: "group", "aria-label": `${label} as` }, choices),
      copyButton(text, isCut ? `Copied only the start shown, of ${bytes(payload.size)}` : "Copied"),
    ];
    const props = { tabindex: 0, "aria-label": label, class: chosen === "Hex" && "hex" };
    return [
      h("h3", {}, title),
      payload.decode_error && notice("warn", `Not decoded: ${printable(payload.decode_error)}`),
      h("pre", props, formatted(text)),
    ];
  };
  let drawn = draw(Object.keys(views)[0]);
  return () => drawn;
}

/** @param {string} text @returns {Child} */
function formatted(text) {
  const tokens = indentJson(text);
  if (!tokens) return printable(text);
  if (tokens.length > COLOURED_TOKENS_MAX) return printable(tokens.join(""));
  return tokens.map((token, index) => {
    if (/^[-\w]/.test(token)) return h("span.literal", {}, token);
    const kind = tokens[index + 1] === ": " ? "span.property" : "span.string";
    return token.startsWith('"') ? h(kind, {}, printable(token)) : token;
  });
}
