// Refreshes the page's content in place, adds "Select all" to restore forms, and makes the timeline choose a moment.
// Pages also work without it.
// @ts-check
"use strict";

/** A refresh that takes longer counts as failed. */
const TIMEOUT_MS = 30000;

/**
 * What identifies a link, a button or the summary of folded text across refreshes.
 * @param {Element} element
 * @returns {string}
 */
function identity(element) {
  const owner = element.localName === "summary" && (element.closest("tr, section") ?? element.closest("#live"));
  if (owner) {
    const namesakes = [...owner.querySelectorAll("summary")].filter((one) => one.textContent === element.textContent);
    return `${element.textContent} ${namesakes.findIndex((one) => one === element)} ${owner.querySelector("a, strong")?.outerHTML}`;
  }
  return element.getAttribute("aria-label") ?? element.getAttribute("href") ?? "";
}

/**
 * Unfolds in `fresh` what is unfolded in `live`.
 * @param {HTMLElement} live
 * @param {HTMLElement} fresh
 */
function keepUnfolded(live, fresh) {
  const unfolded = new Set([...live.querySelectorAll("details[open] > summary")].map(identity));
  for (const summary of fresh.querySelectorAll("summary")) {
    summary.parentElement?.toggleAttribute("open", unfolded.has(identity(summary)));
  }
}

/**
 * @param {HTMLElement} live
 * @returns {Promise<boolean>} whether the content is current
 */
async function refresh(live) {
  const options = { headers: { "X-Coffer-Refresh": "1" }, signal: AbortSignal.timeout(TIMEOUT_MS) };
  const response = await fetch(location.href, options);
  if (response.redirected) {
    location.assign("/login");
    return true;
  }
  const fresh = new DOMParser().parseFromString(await response.text(), "text/html").getElementById("live");
  if (!fresh || response.status >= 500) {
    return false;
  }
  keepUnfolded(live, fresh);
  // Leave text alone that is being selected, and a button that is being clicked.
  if (fresh.innerHTML !== live.innerHTML && getSelection()?.isCollapsed && !live.matches(":active")) {
    const focused = document.activeElement && live.contains(document.activeElement) && identity(document.activeElement);
    live.replaceChildren(...fresh.childNodes);
    const again = [...live.querySelectorAll("a, button, summary")].find((element) => identity(element) === focused);
    if (again instanceof HTMLElement) {
      again.focus({ preventScroll: true });
    }
  }
  return true;
}

/**
 * @param {HTMLElement} live
 * @param {HTMLElement} stale the warning that the content is out of date
 * @returns {Promise<never>}
 */
async function keepFresh(live, stale) {
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, Number(live.dataset.refresh) * 1000));
    if (!document.hidden) {
      stale.hidden = await refresh(live).catch(() => false);
    }
  }
}

const content = document.getElementById("live");
const warning = document.getElementById("stale");
if (content?.dataset.refresh && warning) {
  void keepFresh(content, warning);
}

const all = document.getElementById("all-tables");
if (all instanceof HTMLInputElement && all.parentElement) {
  all.parentElement.hidden = false;
  all.addEventListener("change", () => {
    for (const box of document.getElementsByName("table")) {
      if (box instanceof HTMLInputElement) {
        box.checked = all.checked;
      }
    }
  });
}

/**
 * Lets the slider and clicks on the lanes set the time, and shows that time on the lanes.
 * @param {HTMLElement} lanes
 * @param {HTMLInputElement} slider
 * @param {HTMLInputElement} time
 */
function chooseMoments(lanes, slider, time) {
  const [first, last, width] = [Number(lanes.dataset.first), Number(lanes.dataset.last), Number(slider.max)];
  /** @param {number} ms */
  const show = (ms) => {
    slider.value = String(((ms - first) / (last - first)) * width);
    slider.ariaValueText = time.value;
    for (const cursor of lanes.querySelectorAll(".cursor")) {
      cursor.setAttribute("x1", slider.value);
      cursor.setAttribute("x2", slider.value);
    }
  };
  /** @param {number} ms */
  const choose = (ms) => {
    time.value = new Date(Math.round(ms)).toISOString().replace("T", " ").replace("Z", "");
    show(ms);
  };
  slider.hidden = false;
  slider.addEventListener("input", () => choose(first + ((last - first) * slider.valueAsNumber) / width));
  time.addEventListener("input", () => {
    const ms = Date.parse(`${time.value.trim().replace(" ", "T")}Z`);
    if (!Number.isNaN(ms)) {
      show(ms);
    }
  });
  for (const lane of lanes.querySelectorAll("svg")) {
    lane.addEventListener("click", (event) => {
      const [box, instant] = [lane.getBoundingClientRect(), event.target instanceof SVGElement && event.target.dataset.time];
      choose(instant ? Number(instant) : first + ((last - first) * (event.clientX - box.left)) / box.width);
    });
  }
}

const [lanes, slider, time] = ["lanes", "slider", "time"].map((id) => document.getElementById(id));
if (lanes && slider instanceof HTMLInputElement && time instanceof HTMLInputElement) {
  chooseMoments(lanes, slider, time);
}
