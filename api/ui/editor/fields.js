// @ts-check
// Generates form controls from a JSON Schema.
//
// A control writes only its own value, and only after the user has changed it. Values are read at
// the time of an edit, because typing in a control does not rebuild the form.
import { catalog, t } from '../language.mjs'
import { CROSS, button, html, iconButton, prose } from './dom.js'
import { choicesOf, explain, resolve, shapesOf, shorthandKey, typeOf } from './schema.js'

/** @typedef {(string | number)[]} Path */
/** @typedef {import('./schema.js').Schema} Schema */
/** @typedef {import('./form.js').Form} Form */
/**
 * `isKept` means that an empty control stores an empty string instead of removing the key.
 * `isEntry` marks a list item or a map entry, which has a remove button.
 * @typedef {{ path: Path, schema: Schema, label: string, isKept?: boolean, isEntry?: boolean }} Field
 */

/** Larger values are edited in the YAML. */
const ENTRIES_MAX = 100
const DEPTH_MAX = 8
/** The pause in typing after which the YAML follows a control. */
const TYPING_MS = 400
const [UP, DOWN] = ['M4 10l4-4 4 4', 'M4 6l4 4 4-4']
const MULTI_LINE = ['run', 'query', 'body']
/** Optional keys that are shown without opening "More fields". */
const COMMON = ['method', 'image', 'run', 'command']
const LABELS = new Map([
  ['run', 'Script'], ['name', 'Name'], ['env', 'Environment variables'], ['uses', 'Template'], ['with', 'Template inputs'],
  ['when', 'Condition'], ['params', 'Parameters'], ['vars', 'Variables'], ['noop', 'No-op'], ['timezone', 'Time zone'],
  ['workdir', 'Working directory'], ['switch', 'Branches'],
])

/** @param {string} key */
const labelOf = key => catalog.fields?.[key] ?? LABELS.get(key)
  ?? key.replaceAll('_', ' ').replace(/\b(url|http|sql|ssh|tls|cpu|json|ca|dst)\b/g, word => word.toUpperCase()).replace(/^./, first => first.toUpperCase())

/** Identifies a control across rebuilds. @param {Path} path */
export const nameOf = (path, role = '') => `${path.join('/')}${role && `:${role}`}`

let lastId = 0
const newId = () => `canvas-field-${++lastId}`

/**
 * The fields of an object: those that are set, required or common, and the others on request.
 * @param {Form} form @param {Path} path @param {Schema} schema
 * @param {{ first?: string[], hidden?: string[] }} options
 * @returns {HTMLElement[]}
 */
export function objectFields(form, path, schema, { first, hidden = [] } = {}) {
  const value = form.read(path) ?? {}
  const isSet = (/** @type {string} */ key) => Object.hasOwn(value, key)
  const choices = choicesOf(schema)
  const chosen = choices.find(keys => keys.some(isSet)) ?? []
  const required = [...schema.required ?? [], ...chosen]
  const known = Object.keys(schema.properties).filter(key => !hidden.includes(key))
  const leading = first ?? [...required, ...chosen.length ? [] : choices[0] ?? [], ...COMMON]
  const shown = [...new Set([...leading, ...Object.keys(value)])].filter(key => known.includes(key))
  const one = (/** @type {string} */ key) => field(form, { path: [...path, key], schema: schema.properties[key], label: labelOf(key), isKept: required.includes(key) })
  const others = chosen.length ? choices.filter(keys => !keys.some(isSet)) : []
  const unknown = Object.keys(value).filter(key => !known.includes(key) && !hidden.includes(key)).slice(0, ENTRIES_MAX)
  const rest = known.filter(key => !shown.includes(key) && !schema.properties[key].doNotSuggest && !others.flat().includes(key))
  const more = () => [others.length > 0 && html('div', { class: 'swaps' }, ...others.map(keys => replacement(form, path, schema, chosen, keys))), ...rest.map(one)]
  return [
    ...shown.map(one),
    ...unknown.map(key => unsupported(form, [...path, key], key, t('The form does not know this key here.'))),
    ...rest.length + others.length ? [disclosure(form, nameOf(path, 'more'), t('More fields ({count})', rest.length + others.length), more)] : [],
  ]
}

/** A `details` element that builds its content when it opens, because schemas are recursive. @param {Form} form @param {string} name @param {string} label @param {() => any[]} content */
function disclosure(form, name, label, content) {
  const details = html('details', { open: form.opened.has(name) }, html('summary', { 'data-field': name }, label))
  const toggle = () => {
    if (!details.open) return form.opened.delete(name)
    form.opened.add(name)
    if (details.children.length === 1) details.append(html('div', { class: 'fields' }, ...content()))
  }
  details.addEventListener('toggle', () => form.owns(details) && toggle())
  toggle()
  return details
}

/** A button that swaps keys which exclude each other. @param {Form} form @param {Path} path @param {Schema} schema @param {string[]} current @param {string[]} wanted */
function replacement(form, path, schema, current, wanted) {
  const click = () => form.restructure(nameOf([...path, wanted[0]]), () => {
    for (const key of wanted) {
      const { scalars, list } = shapesOf(form.schema, schema.properties[key])
      form.set([...path, key], scalars.length ? '' : list ? [] : {})
    }
    for (const key of current) form.unset([...path, key])
  })
  return button({ class: 'link', 'data-field': nameOf([...path, wanted[0]], 'use'), click }, ...prose(t('Use `{wanted}` instead of `{current}`', wanted[0], current[0])))
}

/** @param {Form} form @param {Field} spec @returns {HTMLElement} */
function field(form, spec) {
  const { path, label } = spec
  const shapes = shapesOf(form.schema, spec.schema)
  const value = form.read(path) ?? undefined
  const type = value === undefined ? emptyType(form, path, shapes) : typeOf(value)
  if (type !== 'array' && type !== 'object') {
    return fitsControl(shapes.scalars, value) ? scalarField(form, spec, shapes) : unsupported(form, path, label)
  }
  const shape = type === 'array' ? shapes.list : shapes.object
  if (!shape) return unsupported(form, path, label)
  if (path.length > DEPTH_MAX || Object.keys(value ?? {}).length > ENTRIES_MAX) return unsupported(form, path, label, t('This value is too large for the form.'))
  const content = type === 'array' ? listItems(form, spec, shape) : shape.properties ? objectFields(form, path, shape) : mapEntries(form, spec, shape)
  const { description } = resolve(form.schema, spec.schema)
  return html('fieldset', { 'data-field': nameOf(path) }, html('legend', {}, label), movers(form, spec), (spec.isEntry || !spec.isKept) && remover(form, spec),
    description && !spec.isEntry && html('small', {}, ...prose(explain(description.replace(/ A (string|number) (is|sets) [^.]*\.$/, '')))),
    ...content, type === 'array' && expander(form, spec, shapes))
}

/** The form in which a field without a value is shown. @param {Form} form @param {Path} path @param {import('./schema.js').Shapes} shapes */
function emptyType(form, path, { scalars, list }) {
  if (form.opened.has(nameOf(path, 'draft'))) return 'array'
  if (form.opened.has(nameOf(path, 'object'))) return 'object'
  return scalars.length ? 'scalar' : list ? 'array' : 'object'
}

/** Whether a control can show a value without changing it. @param {Schema[]} scalars @param {any} value */
function fitsControl(scalars, value) {
  if (value === undefined) return true
  // Browsers normalise carriage returns in text controls, and hide other control characters.
  if (typeof value === 'string' && /[\0-\x08\x0b-\x1f]/.test(value)) return false
  if (typeof value === 'number' && !(Math.abs(value) <= Number.MAX_SAFE_INTEGER)) return false
  return scalars.some(one => one.enum ? one.enum.includes(value) : one.type === 'string' || one.type.replace('integer', 'number') === typeof value)
}

/** @param {Form} form @param {Path} path @param {string} label */
function unsupported(form, path, label, reason = t('The form cannot show this value.')) {
  return html('div', { class: 'entry unsupported' }, html('b', {}, label), html('small', {}, reason), form.lineLink(path, line => t('Edit line {line} in the YAML', line)))
}

/** @param {Form} form @param {Field} spec */
function remover(form, { path, label, isEntry }) {
  const parent = path.slice(0, -1)
  const click = () => form.restructure(isEntry ? nameOf(parent, 'add') : nameOf(parent, 'more'), () => {
    form.opened.delete(nameOf(path, 'object'))
    form.unset(path)
  })
  const element = iconButton(t('Remove {label}', label), CROSS, { 'data-field': nameOf(path, 'remove'), click })
  if (!isEntry) form.watch(() => { element.hidden = form.read(path) === undefined })
  return element
}

/** The buttons that move a list item up and down. @param {Form} form @param {Field} spec */
function movers(form, { path, label }) {
  const [list, index] = [path.slice(0, -1), path.at(-1)]
  if (typeof index !== 'number') return undefined
  const isMovable = (/** @type {number} */ at) => {
    const item = form.read([...list, at])
    // The `else` branch of a switch must stay last.
    return item !== undefined && !(nameOf(list) === 'switch' && item?.else !== undefined)
  }
  const mover = (/** @type {string} */ way, /** @type {string} */ shape, /** @type {number} */ step) => {
    const to = index + step
    // The focus follows the item. At the end of the list, only its other button is enabled.
    const click = () => form.restructure(nameOf([...list, to], (step < 0) === isMovable(to + step) ? 'up' : 'down'), () => form.swap(list, Math.min(index, to)))
    const element = iconButton(step < 0 ? t('Move {label} up', label) : t('Move {label} down', label), shape, { 'data-field': nameOf(path, way), click })
    form.watch(() => { element.disabled = !isMovable(index) || !isMovable(to) })
    return element
  }
  return html('div', { class: 'movers' }, mover('up', UP, -1), mover('down', DOWN, 1))
}

/** A button that turns a shorthand into its full form. @param {Form} form @param {Field} spec @param {import('./schema.js').Shapes} shapes */
function expander(form, { path, label }, { object }) {
  if (!object) return undefined
  // Except under `for_each`, a list holds several objects and is not a shorthand for one.
  if (Array.isArray(form.read(path)) && !object.properties?.items) return undefined
  const click = () => {
    const value = form.read(path) ?? undefined
    const key = value === undefined || value === '' ? undefined : shorthandKey(form.schema, object, value)
    form.opened.add(nameOf(path, 'object')).add(nameOf(path, 'more'))
    form.restructure(nameOf(path), () => value === undefined || form.set(path, key ? { [key]: value } : {}))
  }
  const text = object.properties ? t('More options') : t('Use a mapping')
  const link = button({ class: 'link', 'aria-label': t('{action} for {label}', text, label), 'data-field': nameOf(path, 'expand'), click }, text)
  // A free-form mapping has no key that could keep the present value.
  if (!object.properties) form.watch(() => { link.hidden = (form.read(path) ?? '') !== '' })
  return link
}

/** A button that shows an empty item. The item is stored once it has a value. @param {Form} form @param {Field} spec @param {string} text */
function appender(form, { path, label }, text) {
  const click = () => {
    const value = form.read(path) ?? undefined
    const items = Array.isArray(value) ? value : value === undefined || value === '' ? [] : [value]
    const last = items.at(-1)
    // The `else` branch of a switch must stay last.
    if (nameOf(path) === 'switch' && last?.else !== undefined) {
      return form.restructure(nameOf([...path, items.length - 1]), () => form.set(path, [...items.slice(0, -1), { when: '', then: [] }, last]))
    }
    form.opened.add(nameOf(path, 'draft'))
    form.restructure(nameOf([...path, items.length]), () => value === undefined || value === items || form.set(path, items))
  }
  return button({ class: 'link', 'aria-label': t('{action} for {label}', text, label), 'data-field': nameOf(path, 'add'), click }, text)
}

/** @param {Form} form @param {Field} spec @param {Schema} list */
function listItems(form, spec, list) {
  const { path, label } = spec
  // The draft is shown once, so that it does not return after the user has filled it in.
  const length = (form.read(path)?.length ?? 0) + Number(form.opened.delete(nameOf(path, 'draft')))
  const item = (/** @type {number} */ index) => field(form, { path: [...path, index], schema: list.items ?? {}, label: t('{label}, item {number}', label, index + 1), isKept: true, isEntry: true })
  return [...Array.from({ length }, (_, index) => item(index)), appender(form, spec, t('Add an item'))]
}

/** @param {Form} form @param {Field} spec @param {Schema} map */
function mapEntries(form, { path, label }, map) {
  const entry = (/** @type {string} */ key) => field(form, { path: [...path, key], schema: map.additionalProperties ?? {}, label: key, isKept: true, isEntry: true })
  const [name, fault] = [html('input', { 'aria-label': t('New name in {label}', label), placeholder: t('Name'), 'data-field': nameOf(path, 'add'), ...PLAIN_TEXT }), faultLine()]
  const add = () => {
    const key = name.value.trim()
    const { pattern } = resolve(form.schema, map.propertyNames)
    const refusal = !key ? t('Enter a name first.')
      : form.read([...path, key]) !== undefined ? t('{key} already exists.', key)
      : pattern && !new RegExp(pattern, 'u').test(key) ? t('{key} is not a valid name here. Use letters and digits, and avoid reserved prefixes.', key)
      : form.restructure(nameOf([...path, key]), () => form.set([...path, key], ''))
    showFault(name, fault, refusal)
  }
  name.addEventListener('keydown', (/** @type {KeyboardEvent} */ event) => { if (event.key === 'Enter') { event.preventDefault(); add() } })
  const adder = html('div', { class: 'adder' }, name, button({ 'aria-label': t('Add to {label}', label), 'data-field': nameOf(path, 'confirm'), click: add }, t('Add')))
  return [...Object.keys(form.read(path) ?? {}).map(entry), adder, fault]
}

export const PLAIN_TEXT = { autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false' }

export const faultLine = () => html('small', { class: 'fault', id: newId(), role: 'alert' })

/** @param {HTMLElement} control @param {HTMLElement} line @param {string} message Empty if there is no fault. */
export function showFault(control, line, message) {
  line.textContent = message
  control.setAttribute('aria-invalid', String(!!message))
  control.setAttribute('aria-errormessage', line.id)
}

/** @param {Form} form @param {Field} spec @param {import('./schema.js').Shapes} shapes */
function scalarField(form, spec, shapes) {
  const { path, label, isEntry } = spec
  const schema = resolve(form.schema, spec.schema)
  const options = shapes.scalars.every(one => one.enum || one.type === 'boolean') && shapes.scalars.flatMap(one => one.enum ?? [true, false])
  const fault = faultLine()
  const report = (/** @type {string} */ message) => showFault(control, fault, message)
  const control = !options ? textControl(form, spec, shapes.scalars, report)
    : typeof options[0] === 'boolean' && options.length === 2 && 'default' in schema ? checkbox(form, spec, schema.default, report)
    : dropdown(form, spec, options, report)
  control.id = newId()
  control.dataset.field = nameOf(path)
  const help = schema.description && !isEntry && html('small', { id: newId() }, ...prose(explain(schema.description)))
  if (help) control.setAttribute('aria-describedby', help.id)
  // Many entries could become lists, but a link on each would clutter the form.
  const offersList = shapes.list && !(isEntry && (form.read(path) ?? '') !== '')
  const links = [offersList && appender(form, spec, t('Use a list')), expander(form, spec, shapes)].filter(Boolean)
  return html('div', { class: `entry${isEntry ? typeof path.at(-1) === 'number' ? ' item' : ' pair' : ''}` },
    html('label', { for: control.id }, label), control, movers(form, spec), isEntry && remover(form, spec), fault, help, links.length > 0 && html('div', { class: 'links' }, ...links))
}

/** @param {Form} form @param {Field} spec @param {boolean} fallback @param {(message: string) => void} report */
function checkbox(form, { path }, fallback, report) {
  const change = () => {
    report(form.store(path, box.checked === fallback ? undefined : box.checked))
    box.checked = form.read(path) ?? fallback
  }
  const box = html('input', { type: 'checkbox', checked: form.read(path) ?? fallback, change })
  return box
}

/** @param {Form} form @param {Field} spec @param {any[]} values @param {(message: string) => void} report */
function dropdown(form, { path, schema, isKept }, values, report) {
  const current = form.read(path) ?? undefined
  const { default: fallback } = resolve(form.schema, schema)
  // HTTP methods are valid in both cases. List each once.
  const distinct = values.filter(value => value === current || values.find(other => `${other}`.toLowerCase() === `${value}`.toLowerCase()) === value)
  const options = isKept && current !== undefined ? distinct : [undefined, ...distinct]
  const text = (/** @type {any} */ value) => value !== undefined ? `${value}` : fallback === undefined ? t('Not set') : t('Default ({fallback})', fallback)
  const select = html('select', { change: () => report(form.store(path, options[select.selectedIndex])) },
    ...options.map(value => html('option', { selected: value === current, translate: value !== undefined && 'no' }, text(value))))
  return select
}

/** @param {Form} form @param {Field} spec @param {Schema[]} scalars @param {(message: string) => void} report */
function textControl(form, { path, schema, isKept, isEntry }, scalars, report) {
  const first = form.read(path) ?? undefined
  const { default: fallback, examples } = { ...scalars[0], ...resolve(form.schema, schema) }
  const example = examples?.find((/** @type {any} */ one) => typeof one !== 'object')
  const placeholder = fallback !== undefined ? t('Default: {fallback}', fallback) : example === undefined ? undefined : t('Example: {example}', example)
  const isMultiLine = `${first}`.includes('\n') || MULTI_LINE.includes(`${path.at(typeof path.at(-1) === 'number' ? -2 : -1)}`) && !(isEntry && typeof path.at(-1) === 'string')
  const control = isMultiLine ? html('textarea', { rows: 4, wrap: 'off', placeholder, ...PLAIN_TEXT })
    : html('input', { placeholder, list: scalars[0].isTaskId && 'canvas-task-ids', ...PLAIN_TEXT })
  let stored = control.value = `${first ?? ''}`
  let timer = 0
  const commit = (/** @type {boolean} */ isFinal) => {
    clearTimeout(timer)
    const text = control.value
    if (text === stored) return report('')
    if (!form.owns(control) || !isFinal && !text) return
    const { value, refusal } = text ? parse(text, scalars, first) : { value: isKept ? '' : undefined, refusal: '' }
    if (refusal && !isFinal) return
    const failure = refusal || form.store(path, value)
    if (!failure) stored = text
    report(failure)
  }
  control.addEventListener('input', () => { clearTimeout(timer); timer = setTimeout(commit, TYPING_MS, false) })
  control.addEventListener('change', () => commit(true))
  control.addEventListener('blur', () => commit(true))
  return control
}

/**
 * Converts typed text to a value. Text becomes a number or a boolean only if nothing is lost, so
 * `007` and `1.10` stay strings where strings are allowed.
 * @param {string} text @param {Schema[]} scalars @param {any} previous
 * @returns {{ value?: any, refusal?: string }}
 */
function parse(text, scalars, previous) {
  const ofType = (/** @type {string} */ type) => scalars.find(one => one.type === type)
  const [string, number] = [ofType('string'), ofType('number') ?? ofType('integer')]
  // A value such as "5" was quoted on purpose.
  const wasQuoted = typeof previous === 'string' && /^(true|false|-?[\d.]+)$/.test(previous)
  if (string && wasQuoted) return { value: text }
  if (ofType('boolean') && ['true', 'false'].includes(text)) return { value: text === 'true' }
  const value = /^\s*-?\d*\.?\d+\s*$/.test(text) ? Number(text) : NaN
  const { type, minimum = -Number.MAX_SAFE_INTEGER, maximum = Number.MAX_SAFE_INTEGER } = number ?? {}
  const fits = number && value >= minimum && value <= maximum && (type === 'number' || Number.isInteger(value))
  if (fits && (!string || `${value}` === text)) return { value }
  if (string) return { value: text }
  const range = number.maximum !== undefined ? t(' from {minimum} to {maximum}', minimum, maximum) : number.minimum !== undefined ? t(' of at least {minimum}', minimum) : ''
  return { refusal: type === 'integer' ? t('Enter a whole number{range}.', range) : t('Enter a number{range}.', range) }
}
