// @ts-check
// Element builders. Strings become text nodes, so text from a workflow is never parsed as markup.

/** @typedef {Record<string, any>} Attributes A function is added as a listener for that event. */
/** @typedef {Node | string | false | null | undefined} Child */

/** @template {Element} T @param {T} element @param {Attributes} attributes @param {Child[]} children */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === 'function') element.addEventListener(name, value)
    else if (value !== undefined && value !== false) element.setAttribute(name, value === true ? '' : value)
  }
  for (const child of children) if (child) element.append(child)
  return element
}

/** @param {string} tag @param {Attributes} attributes @param {Child[]} children @returns {any} */
export const html = (tag, attributes = {}, ...children) => fill(document.createElement(tag), attributes, children)

/** @param {string} tag @param {Attributes} attributes @param {Child[]} children @returns {any} */
export const svg = (tag, attributes = {}, ...children) =>
  fill(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children)

/** @param {Attributes} attributes @param {Child[]} children */
export const button = (attributes, ...children) => html('button', { type: 'button', ...attributes }, ...children)

/** An icon, from a path in a 16 by 16 box. @param {string} path */
export const icon = path => svg('svg', { class: 'icon', viewBox: '0 0 16 16', 'aria-hidden': 'true' }, svg('path', { d: path }))

export const CROSS = 'M4.5 4.5l7 7m0-7l-7 7'

/** @param {string} label @param {string} path @param {Attributes} attributes */
export const iconButton = (label, path, attributes) =>
  button({ class: 'icon-button', 'aria-label': label, title: label, ...attributes }, icon(path))

/** Splits text so that the parts in backticks become `code` elements. @param {string} text */
export const prose = text => text.split('`').map((part, index) => index % 2 ? html('code', {}, part) : part)
