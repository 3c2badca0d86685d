"""Filling in and inspecting the explorer's pages, and extreme values to show on them."""

from __future__ import annotations

from tests.explorer.browser import Browser

SELECTORS = r"""
const rulesOf = (parent) => [...parent.cssRules].flatMap((rule) => (rule.media ? rulesOf(rule) : [rule]));
const selectors = [...document.styleSheets].flatMap((sheet) =>
  rulesOf(sheet)
    .flatMap((rule) => rule.selectorText?.split(", ") ?? [])
    .map((selector) => [sheet.href.split("/").at(-1), selector]),
);
// A component is a class that is styled wherever it occurs. Utilities are meant to be combined with any other class.
const isUtility = (sheet, name) => sheet === "theme.css" || name === "hide-narrow";
const components = new Map();
for (const [sheet, selector] of selectors) {
  const name = /^\.([\w-]+)(::?[\w-]+)?$/.exec(selector)?.[1];
  if (name && !isUtility(sheet, name)) components.set(name, new Set([...(components.get(name) ?? []), sheet]));
}
"""
MIXED_COMPONENTS = (
    SELECTORS
    + """
const sheetsOf = (element) => new Set([...element.classList].flatMap((name) => [...(components.get(name) ?? [])]));
const mixed = [...document.querySelectorAll("[class]")].filter((element) => sheetsOf(element).size > 1);
return [...new Set(mixed.map((element) => element.getAttribute("class")))];
"""
)
"""Lists the elements of a page that components of two stylesheets style at once."""


HOSTILE = '<img src=x onerror="document.title=1">"\'><script>document.title=2</script>\u202eevil\u0000\u2066'
U64_MAX = str(2**63 - 1)


def fill(window: Browser, form: str, **values: str) -> None:
    for name, text in values.items():
        control = window.one(f"#{form} [name={name}]")
        if control.tag_name == "input":
            control.clear()
        control.send_keys(text)
    window.one(f"#{form} button:not([type])").click()


def wait_for_text(window: Browser, selector: str, text: str) -> None:
    window.wait(lambda: text in window.one(selector).text, text)
