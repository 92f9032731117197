// Describes elements, and updates the document to match. Elements are changed in place, so that a
// refresh keeps the focus, the selection and the scroll position. A string only ever becomes text.

const SVG_TAGS = new Set(["svg", "g", "path", "line", "rect", "circle", "text", "title"]);

/** @type {WeakMap<Node, {id: string, props: Props}>} */
const mounted = new WeakMap();

let draw = () => {};
let isScheduled = false;

/**
 * Describes an element. `key` identifies it among its siblings, and `on...` are event handlers.
 * @param {string} selector A tag and its classes, such as `div.card`.
 * @param {Props} props
 * @param {Child[]} children
 * @returns {View}
 */
export function h(selector, props = {}, ...children) {
  return { selector, props, children };
}

/** Sets the function that draws everything. @param {() => void} drawAll */
export function onRedraw(drawAll) {
  draw = drawAll;
}

/** Draws everything once the running code has returned. Event handlers need not call this. */
export function redraw() {
  if (isScheduled) return;
  isScheduled = true;
  queueMicrotask(() => {
    isScheduled = false;
    draw();
  });
}

/** Returns an element of index.html. @param {string} selector */
export function find(selector) {
  return /** @type {HTMLElement} */ (document.querySelector(selector));
}

/** Makes `parent` contain `children`. @param {Element} parent @param {Child} children */
export function patch(parent, children) {
  const unused = new Map([...parent.childNodes].map((node) => [mounted.get(node)?.id, node]));
  /** @type {Map<string, number>} */
  const counts = new Map();
  const nodes = flatten(children, []).map((child) => {
    const kind =
      typeof child === "string" ? "" : `${child.selector} ${child.props.key ?? child.props.name}`;
    const count = counts.get(kind) ?? 0;
    counts.set(kind, count + 1);
    const id = `${count} ${kind}`;
    const node = unused.get(id) ?? create(child);
    unused.delete(id);
    update(node, child, id);
    return node;
  });
  for (const node of unused.values()) node.remove();
  let next = parent.firstChild;
  for (const node of nodes) {
    // Moving an element takes its focus away, so the others move around it.
    if (node === next || node.contains(document.activeElement)) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/** @param {Child} child @param {(View | string)[]} into */
function flatten(child, into) {
  if (Array.isArray(child)) for (const each of child) flatten(each, into);
  else if (typeof child === "number") into.push(String(child));
  else if (child) into.push(child);
  return into;
}

/** @param {View | string} child @returns {ChildNode} */
function create(child) {
  if (typeof child === "string") return document.createTextNode("");
  const [tag] = child.selector.split(".");
  return SVG_TAGS.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
}

/** @param {ChildNode} node @param {View | string} child @param {string} id */
function update(node, child, id) {
  if (typeof child === "string") {
    if (node.textContent !== child) node.textContent = child;
    mounted.set(node, { id, props: {} });
    return;
  }
  const element = /** @type {Element} */ (node);
  const classes = [...child.selector.split(".").slice(1), child.props.class].filter(Boolean);
  /** @type {Props} */
  const props = { ...child.props, key: null, class: classes.join(" ") || null };
  const before = mounted.get(node)?.props ?? {};
  mounted.set(node, { id, props });
  // The options of a `select` must exist before its value is set.
  patch(element, child.children);
  for (const name of Object.keys({ ...before, ...props })) {
    if (props[name] !== before[name]) setProp(element, name, props[name]);
  }
}

/** @param {Element} element @param {string} name @param {Props[string]} value */
function setProp(element, name, value) {
  if (name.startsWith("on")) {
    const handle = (/** @type {never} */ event) => {
      if (typeof value === "function") value(event);
      redraw();
    };
    Reflect.set(element, name, handle);
  } else if (name === "value" || name === "checked") {
    const isText = element instanceof HTMLInputElement && name === "value";
    // Setting the same text again would move the caret.
    if (!isText || element.value !== value) Reflect.set(element, name, value ?? "");
  } else if (value === null || value === undefined) element.removeAttribute(name);
  else if (typeof value === "boolean" && !name.startsWith("aria-")) {
    element.toggleAttribute(name, value);
  } else element.setAttribute(name, String(value));
}
