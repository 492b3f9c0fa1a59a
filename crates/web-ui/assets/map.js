"use strict";
// What only maps and lists have: a filter, what a block tells when it is touched, and tasks that are seen to move.

const filter = find("#filter");
const tip = find("#tip");

// The filter stands in the address, so that a link leads to the same.

function sift() {
  const wanted = filter.value.trim().toLowerCase();
  const fits = (text) => !wanted || text.toLowerCase().includes(wanted);
  for (const block of findAll(".map .t[data-s]")) block.classList.toggle("dim", !fits(block.dataset.s));
  for (const row of findAll("tr[data-s]")) row.hidden = !fits(row.dataset.s);
  for (const stack of findAll("section.stack")) stack.hidden = !find("tr[data-s]:not([hidden])", stack);
  for (const line of findAll(".events p")) line.hidden = !fits(line.textContent);
}

filter.value = new URLSearchParams(location.search).get("q") ?? "";
filter.addEventListener("input", () => {
  const query = filter.value ? `?${new URLSearchParams({ q: filter.value })}` : "";
  history.replaceState(null, "", location.pathname + query);
  sift();
});
document.addEventListener("keydown", (event) => {
  const isTyping = event.target.matches("input, textarea");
  if (event.key === "/" && !isTyping) {
    event.preventDefault();
    filter.focus();
  }
  if (event.key === "Escape") point(null);
});

// What a block tells. All blocks of its service are marked with it.

let pointed = null;

function point(block, isTouched = false) {
  if (block === pointed) return;
  pointed = block;
  for (const other of findAll(".map .t")) {
    other.classList.toggle("lit", block !== null && other.dataset.s === block.dataset.s);
  }
  tip.hidden = !block;
  if (!block) return;
  const { slot, image, at, why } = block.dataset;
  const state = block.getAttribute("aria-label").split(", ").pop();
  const node = find("h2 a", block.closest(".node") ?? document.createElement("p"));
  const since = at ? ` for ${age(Math.floor(Date.now() / 1000) - at)}` : "";
  const lines = [make("b", {}, slot), `${state}${since}${node ? ` on ${node.textContent}` : ""}`, image, why];
  tip.replaceChildren(...lines.filter(Boolean).map((line) => make("p", {}, line)));
  if (isTouched) tip.append(make("a", { href: block.getAttribute("href") }, "Open"));
  const place = block.getBoundingClientRect();
  const left = Math.min(place.left, innerWidth - tip.offsetWidth - 8);
  const isLow = place.bottom + tip.offsetHeight + 12 > innerHeight;
  tip.style.left = `${Math.max(8, left) + scrollX}px`;
  tip.style.top = `${(isLow ? place.top - tip.offsetHeight - 6 : place.bottom + 6) + scrollY}px`;
}

const blockOf = (event) => event.target.closest?.(".t[data-slot]") ?? null;
document.addEventListener("pointerover", (event) => {
  if (event.pointerType === "mouse" && !event.target.closest?.("#tip")) point(blockOf(event));
});
document.addEventListener("focusin", (event) => point(blockOf(event)));
// A finger cannot point before it touches: the first touch tells, and then there is a link.
document.addEventListener("click", (event) => {
  const block = blockOf(event);
  if (event.pointerType !== "touch") return;
  if (block) event.preventDefault();
  if (block || !event.target.closest("#tip")) {
    pointed = null;
    point(block, true);
  }
});

// A task that takes the place of another one elsewhere comes from there.

const isStill = matchMedia("(prefers-reduced-motion: reduce)");
let places = new Map();

document.addEventListener("before-change", () => {
  places = new Map(findAll(".map .t[data-slot]").map((block) => [block, block.getBoundingClientRect()]));
});
document.addEventListener("after-change", () => {
  sift();
  if (pointed && !pointed.isConnected) point(null);
  if (isStill.matches || document.hidden) return;
  const former = new Map([...places].map(([block, place]) => [block.dataset.slot, place]));
  for (const block of findAll(".map .t[data-slot]")) {
    if (places.has(block)) continue;
    const from = former.get(block.dataset.slot);
    const to = block.getBoundingClientRect();
    const start = from
      ? { transform: `translate(${from.left - to.left}px, ${from.top - to.top}px)` }
      : { opacity: 0 };
    block.animate([start, {}], { duration: 450, easing: "ease-in-out" });
  }
});

sift();
