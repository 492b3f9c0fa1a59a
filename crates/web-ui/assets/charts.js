"use strict";
// Time range selection for usage charts, and the value at the pointer or at the point selected with the arrow keys.
{
  const range = find("#range");
  const panel = find("[data-load^='/panel/usage']");
  const tooltip = find("#tooltip");
  const marker = createElement("div", { id: "chart-marker", hidden: "" });
  document.body.append(marker);

  const withRange = (address) => {
    const url = new URL(address, location.href);
    url.searchParams.set("range", range.value);
    return url.pathname + url.search;
  };
  const applyRange = () => {
    // The range is stored in the URL so that links preserve it.
    history.replaceState(null, "", withRange(location.href));
    panel.dataset.load = withRange(panel.dataset.load);
    loadPanel(panel);
  };
  range.addEventListener("change", applyRange);
  const requested = new URLSearchParams(location.search).get("range");
  if ([...range.options].some((option) => option.value === requested)) {
    range.value = requested;
    applyRange();
  }

  // Returns the points of a plot as fractions of its width and height.
  const readPoints = (plot) => {
    const { width, height } = find("svg", plot).viewBox.baseVal;
    const commands = find("path", plot).getAttribute("d").matchAll(/[ML](\d+) (\d+)/g);
    return [...commands].map(([, x, y]) => ({ x: x / width, y: y / height }));
  };

  const selectPoint = (plot, index) => {
    const point = readPoints(plot)[index];
    if (!point) return;
    const { start, end, values } = plot.dataset;
    const time = new Date((Number(start) + point.x * (end - start)) * 1000);
    const day = end - start >= 24 * 3600 ? `${time.toLocaleDateString([], { weekday: "short" })} ` : "";
    const text = `${values.split("|")[index]} at ${day}${time.toLocaleTimeString([], { hour12: false })}`;
    plot.ariaValueNow = index;
    plot.ariaValueText = tooltip.textContent = text;
    tooltip.hidden = marker.hidden = false;
    const rect = plot.getBoundingClientRect();
    const x = rect.left + point.x * rect.width;
    marker.style.left = `${x + scrollX}px`;
    marker.style.top = `${rect.top + point.y * rect.height + scrollY}px`;
    tooltip.style.left = "0";
    tooltip.style.left = `${Math.max(8, Math.min(x - tooltip.offsetWidth / 2, innerWidth - tooltip.offsetWidth - 24)) + scrollX}px`;
    tooltip.style.top = `${rect.bottom + 4 + scrollY}px`;
  };
  const hide = () => (tooltip.hidden = marker.hidden = true);

  const selectAtPointer = (event) => {
    const plot = event.target.closest(".plot");
    if (!plot) return hide();
    const rect = plot.getBoundingClientRect();
    const distances = readPoints(plot).map(({ x }) => Math.abs(rect.left + x * rect.width - event.clientX));
    selectPoint(plot, distances.indexOf(Math.min(...distances)));
  };
  panel.addEventListener("pointermove", selectAtPointer);
  panel.addEventListener("pointerdown", selectAtPointer);
  panel.addEventListener("mouseleave", hide);
  panel.addEventListener("focusout", hide);
  panel.addEventListener("focusin", ({ target }) => target.matches(".plot") && selectPoint(target, Number(target.ariaValueNow)));
  panel.addEventListener("keydown", (event) => {
    if (event.key === "Escape") hide();
    const plot = event.target.closest(".plot");
    if (!plot) return;
    const [current, last] = [Number(plot.ariaValueNow), Number(plot.ariaValueMax)];
    const index = { ArrowLeft: current - 1, ArrowDown: current - 1, ArrowRight: current + 1, ArrowUp: current + 1, Home: 0, End: last }[event.key];
    if (index === undefined) return;
    event.preventDefault();
    selectPoint(plot, index);
  });
}
