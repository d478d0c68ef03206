// Shortcuts. Every control is also a link, button or field, which Tab reaches.

export function onKey(event) {
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog").open) return;
  if (event.target.matches("input, select")) {
    if (event.key !== "Escape") return;
    document.querySelector("main").focus({ preventScroll: true });
  } else if (/^[1-9]$/.test(event.key)) {
    document.querySelectorAll("nav a:not([hidden])")[event.key - 1]?.click();
  } else if (event.key === "/") {
    document.querySelector("input[type=search]")?.focus();
  } else if (event.key === "s") {
    const heads = [...document.querySelectorAll("main .sort")].filter((head) => head.checkVisibility());
    heads[(heads.indexOf(document.activeElement) + 1) % heads.length]?.focus();
  } else if (event.key === "j" || event.key === "k") {
    moveFocus(event.key === "j" ? 1 : -1);
  } else {
    return;
  }
  event.preventDefault();
}

function moveFocus(step) {
  const rows = [...document.querySelectorAll("main tbody tr:has(a, button)")];
  const next = rows.findIndex((row) => row.contains(document.activeElement)) + step;
  rows[Math.max(next, 0)]?.querySelector("a, button").focus();
}
