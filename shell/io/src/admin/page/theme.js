// The switch between the light and the dark theme. The default follows the system.

import { byId } from "./dom.js";

const THEME_KEY = "theme";

export function watchTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)");
  const preferred = () => (system.matches ? "dark" : "light");
  const current = () => localStorage.getItem(THEME_KEY) ?? preferred();
  const apply = () => {
    document.documentElement.dataset.theme = current();
    byId("theme").setAttribute("aria-pressed", current() === "dark");
  };
  byId("theme").addEventListener("click", () => {
    const wanted = current() === "dark" ? "light" : "dark";
    // Switching back to the system's theme follows the system again.
    if (wanted === preferred()) localStorage.removeItem(THEME_KEY);
    else localStorage.setItem(THEME_KEY, wanted);
    apply();
  });
  system.addEventListener("change", apply);
  apply();
}
