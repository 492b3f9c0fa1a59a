"use strict";
// Filtering, task tooltips and rescheduling animations for the map and list views.

const filter = find("#filter");
const tooltip = find("#tooltip");

// Filtering. The filter is stored in the URL so that links preserve it.

function applyFilter() {
  const query = filter.value.trim().toLowerCase();
  const matchesFilter = (text) => !query || text.toLowerCase().includes(query);
  for (const block of findAll(".map .task[data-service]")) {
    block.classList.toggle("dimmed", !matchesFilter(block.dataset.service));
  }
  for (const row of findAll("tr[data-service]")) row.hidden = !matchesFilter(row.dataset.service);
  for (const stack of findAll("section.stack")) stack.hidden = !find("tr[data-service]:not([hidden])", stack);
  for (const line of findAll(".events p")) line.hidden = !matchesFilter(line.textContent);
}

filter.value ||= new URLSearchParams(location.search).get("q") ?? "";
filter.addEventListener("input", () => {
  const search = filter.value ? `?${new URLSearchParams({ q: filter.value })}` : "";
  history.replaceState(null, "", location.pathname + search);
  applyFilter();
});
document.addEventListener("keydown", (event) => {
  const isTyping = event.target.matches("input, textarea");
  if (event.key === "/" && !isTyping) {
    event.preventDefault();
    filter.focus();
  }
  if (event.key === "Escape") showTooltip(null);
});

// Tooltips. Selecting a task block also highlights all blocks of the same service.

let activeBlock = null;

function showTooltip(block, isTouch = false) {
  if (block === activeBlock) return;
  activeBlock = block;
  for (const candidate of findAll(".map .task")) {
    candidate.classList.toggle("highlighted", block !== null && candidate.dataset.service === block.dataset.service);
  }
  tooltip.hidden = !block;
  if (!block) return;
  const { slot, image, since, reason } = block.dataset;
  const state = block.getAttribute("aria-label").split(", ").pop();
  const node = find("h2 a", block.closest(".node") ?? document.createElement("p"));
  const duration = since ? ` for ${formatAge(Math.floor(Date.now() / 1000) - since)}` : "";
  const lines = [createElement("b", {}, slot), `${state}${duration}${node ? ` on ${node.textContent}` : ""}`, image, reason];
  tooltip.replaceChildren(...lines.filter(Boolean).map((line) => createElement("p", {}, line)));
  if (isTouch) tooltip.append(createElement("a", { href: block.getAttribute("href") }, "Open"));
  const rect = block.getBoundingClientRect();
  const left = Math.min(rect.left, innerWidth - tooltip.offsetWidth - 8);
  const overflowsBottom = rect.bottom + tooltip.offsetHeight + 12 > innerHeight;
  tooltip.style.left = `${Math.max(8, left) + scrollX}px`;
  tooltip.style.top = `${(overflowsBottom ? rect.top - tooltip.offsetHeight - 6 : rect.bottom + 6) + scrollY}px`;
}

const targetBlock = (event) => event.target.closest?.(".task[data-slot]") ?? null;
document.addEventListener("pointerover", (event) => {
  if (event.pointerType === "mouse" && !event.target.closest?.("#tooltip")) showTooltip(targetBlock(event));
});
document.addEventListener("focusin", (event) => showTooltip(targetBlock(event)));
// Touch screens have no hover state, so a tap opens the tooltip, which includes a link to the task.
document.addEventListener("click", (event) => {
  const block = targetBlock(event);
  if (event.pointerType !== "touch") return;
  if (block) event.preventDefault();
  if (block || !event.target.closest("#tooltip")) {
    activeBlock = null;
    showTooltip(block, true);
  }
});

// Animations. A replacement task slides in from the position of the previous task in its slot.

const reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");
let previousRects = new Map();

document.addEventListener("before-change", () => {
  previousRects = new Map(findAll(".map .task[data-slot]").map((block) => [block, block.getBoundingClientRect()]));
});
document.addEventListener("after-change", () => {
  applyFilter();
  if (activeBlock && !activeBlock.isConnected) showTooltip(null);
  if (reducedMotion.matches || document.hidden) return;
  const rectsBySlot = new Map([...previousRects].map(([block, rect]) => [block.dataset.slot, rect]));
  for (const block of findAll(".map .task[data-slot]")) {
    if (previousRects.has(block)) continue;
    const from = rectsBySlot.get(block.dataset.slot);
    const to = block.getBoundingClientRect();
    const start = from
      ? { transform: `translate(${from.left - to.left}px, ${from.top - to.top}px)` }
      : { opacity: 0 };
    block.animate([start, {}], { duration: 450, easing: "ease-in-out" });
  }
});

applyFilter();
