/**
 * @file Describes elements as plain objects, and updates the document in place to match them.
 *
 * Strings always become text nodes, so data is never parsed as markup. Elements are reused between updates, which
 * preserves focus, selections, scroll positions and the contents of form fields.
 */

/**
 * Attributes, and listeners whose names start with `on`. `key` identifies an element among its siblings.
 * @typedef {{[name: string]: unknown, onkeydown?: (event: KeyboardEvent) => void,
 *   onpointermove?: (event: PointerEvent) => void, onsubmit?: (event: SubmitEvent) => void,
 *   oninput?: (event: {target: HTMLInputElement}) => void}} Props
 */
/** @typedef {{tag: string, props: Props, children: Child[]}} ElementSpec */
/** @typedef {ElementSpec | string | number | false | null | undefined} Child */
/** @typedef {Child | Child[]} Content */

const SVG_TAGS = new Set(["svg", "g", "path", "text"]);

/** @type {WeakMap<Node, {key: string, props: Props}>} */
const rendered = new WeakMap();

/**
 * Describes an element.
 * @param {string} selector A tag name followed by classes, such as `p.muted`.
 * @param {Props} props
 * @param {...Content} children
 * @returns {ElementSpec}
 */
export function h(selector, props = {}, ...children) {
  const [tag, ...classes] = selector.split(".");
  const className = [...classes, props.class].filter(Boolean).join(" ");
  return { tag, props: { ...props, class: className || undefined }, children: children.flat() };
}

/**
 * Updates the children of `root`.
 * @param {Element} root
 * @param {Child[]} children
 */
export function render(root, children) {
  const focused = document.activeElement;
  const selection = getSelection();
  updateChildren(root, children, selection?.type === "Range" ? selection.getRangeAt(0) : null);
  // An element loses the focus when its row moves within a list.
  if (focused instanceof HTMLElement && focused !== document.activeElement) focused.focus({ preventScroll: true });
}

/**
 * @param {Element} parent
 * @param {Child[]} children
 * @param {Range | null} selected
 */
function updateChildren(parent, children, selected) {
  const existing = new Map([...parent.childNodes].map((node) => [rendered.get(node)?.key, node]));
  const nodes = children.flatMap((child, index) => {
    if (!child && child !== 0) return [];
    const key = typeof child === "object" ? `${child.tag} ${child.props.key ?? `#${index}`}` : `#${index}`;
    const node = existing.get(key) ?? create(child);
    existing.delete(key);
    if (typeof child === "object") {
      updateElement(/** @type {HTMLElement} */ (node), child, selected);
    } else if (node.nodeValue !== String(child) && !selected?.intersectsNode(node)) {
      node.nodeValue = String(child);
    }
    rendered.set(node, { key, props: typeof child === "object" ? child.props : {} });
    return [node];
  });
  const kept = new Set(nodes);
  for (const node of [...parent.childNodes]) if (!kept.has(node)) node.remove();
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/**
 * @param {ElementSpec | string | number} child
 * @returns {ChildNode}
 */
function create(child) {
  if (typeof child !== "object") return document.createTextNode("");
  if (SVG_TAGS.has(child.tag)) return document.createElementNS("http://www.w3.org/2000/svg", child.tag);
  return document.createElement(child.tag);
}

/**
 * @param {HTMLElement} element
 * @param {ElementSpec} spec
 * @param {Range | null} selected
 */
function updateElement(element, { props, children }, selected) {
  // The children come first, because a list must have its options before its value is set.
  updateChildren(element, children, selected);
  const previous = rendered.get(element)?.props ?? {};
  for (const name of Object.keys({ ...previous, ...props })) {
    const value = props[name];
    if (name === "key" || value === previous[name]) continue;
    if (name.startsWith("on") || name === "value") {
      if (Reflect.get(element, name) !== value) Reflect.set(element, name, value ?? null);
    } else if (name === "style") {
      // The content security policy forbids the attribute, but permits the property.
      element.style.cssText = String(value ?? "");
    } else if (value === false || value === null || value === undefined) {
      element.removeAttribute(name);
    } else {
      element.setAttribute(name, String(value));
    }
  }
}
