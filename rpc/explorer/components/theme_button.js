// The button that switches between the system's, the light and the dark theme.

import { h } from "../lib/dom.js";
import * as ui from "./common.js";

const ICONS = {
  light:
    "M8 5a3 3 0 1 0 0 6 3 3 0 0 0 0-6zM8 1v1.5M8 13.500v1.500M1 8h1.500M13.500 8H15M3 3l1 1M12 12l1 1M3 13l1-1M12 4l1-1",
  dark: "M13 9.500A5.500 5.500 0 0 1 6.500 3a5.500 5.500 0 1 0 6.500 6.500z",
  system: "M2.500 3.500h11v7h-11zM6 13.500h4M8 10.500v3",
};
const NEXT_THEME = { system: "light", light: "dark", dark: "system" };

const currentTheme = () => document.documentElement.dataset.theme ?? "system";

function setTheme(theme) {
  if (theme === "system") delete document.documentElement.dataset.theme;
  else document.documentElement.dataset.theme = theme;
  try {
    if (theme === "system") localStorage.removeItem("theme");
    else localStorage.setItem("theme", theme);
  } catch {
    // Storage may be forbidden. The theme then lasts until the page is reloaded.
  }
  ui.announce(`Theme: ${theme}`);
}

export function themeButton(redraw) {
  const theme = currentTheme();
  const label = `Theme: ${theme}. Change to ${NEXT_THEME[theme]}`;
  const click = () => {
    setTheme(NEXT_THEME[currentTheme()]);
    redraw();
  };
  return h(
    "button",
    { type: "button", class: "tool", id: "theme", "aria-label": label, title: label, on: { click } },
    ui.icon(ICONS[theme], 16),
  );
}
