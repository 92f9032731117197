// Indents JSON as text. Numbers keep their digits, and keys their order and their duplicates.

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{[]\s*[}\]]|[{}[\],:]|[^\s"{}[\],:]+/g;
/** Deeper levels are not indented further, or the result's size would be quadratic. */
const DEPTH_MAX = 24;

/**
 * Returns the tokens of an object or array with white space between them, or null for other text.
 * @param {string} text
 */
export function indentJson(text) {
  try {
    // Only the verdict is used, since the parsed numbers are rounded.
    if (!/^\s*[{[]/.test(text) || !JSON.parse(text)) return null;
  } catch {
    return null;
  }
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, DEPTH_MAX))}`;
  return (text.match(TOKEN) ?? []).flatMap((token) => {
    if (token === "{" || token === "[") depth++;
    if (token === "}" || token === "]") {
      depth--;
      return [newLine(), token];
    }
    if (token === ":") return [": "];
    return ["{", "[", ","].includes(token) ? [token, newLine()] : [token];
  });
}
