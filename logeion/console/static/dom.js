// Makes and updates elements. A string always becomes a text node, so no name or record can become markup.

const SVG = new Set(["svg", "path"]);

/** An element. `name` is a tag with classes, such as "td.number". An object before the children holds attributes. */
export function h(name, ...children) {
  const [tag, ...classes] = name.split(".");
  const element = SVG.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  element.classList.add(...classes.filter(Boolean));
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  for (const [key, value] of Object.entries(attributes)) {
    if (typeof value === "function") element[key] = value;
    else if (present(value)) element.setAttribute(key, value === true ? "" : value);
  }
  element.append(...children.flat(Infinity).filter(present));
  return element;
}

function present(value) {
  return value !== null && value !== undefined && value !== false;
}

/** Gives `parent` these children. Only differences are changed, so focus, selection and scrolling stay. */
export function show(parent, ...children) {
  const focused = document.activeElement;
  patchChildren(parent, h("div", children));
  // An element loses the focus when its row moves.
  if (focused !== document.activeElement && focused?.isConnected) focused.focus({ preventScroll: true });
}

function patchChildren(parent, wanted) {
  const keyed = new Map([...parent.children].map((child) => [child.dataset.key, child]));
  let place = parent.firstChild;
  for (const fresh of [...wanted.childNodes]) {
    const key = fresh.dataset?.key;
    const old = key === undefined ? place : keyed.get(key);
    keyed.delete(key);
    const fits = old?.nodeName === fresh.nodeName && old.dataset?.key === key;
    if (fits) patch(old, fresh);
    if (fits && old === place) place = place.nextSibling;
    else parent.insertBefore(fits ? old : fresh, place);
  }
  while (place) {
    const next = place.nextSibling;
    place.remove();
    place = next;
  }
}

function patch(old, fresh) {
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  for (const name of old.getAttributeNames()) {
    if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  old.onclick = fresh.onclick;
  patchChildren(old, fresh);
}
