// The edits that the canvas offers. Each one changes a copy of the workflow's data in place, or
// throws an `EditError`. `patch.js` carries the change over to the text.
import { t } from '../language.mjs'
import {
  branchesOf, declaredRule, field, findCycle, graphOf, isId, isSequential, listOf, resolver, spelling,
  spellingAtTop, tasksOf, unitOf,
} from './model.js'
import { swap } from './patch.js'
import { editItems, renameInTemplates, retarget } from './references.js'
import { EditError, fromJson, isCollection } from './source.js'
import { SINGLE_TASK_KEYS, TASK_KEYS } from './tables.js'

const SINGLE_TASK = t('This workflow has a top-level "run" instead of "tasks". To do this, first move it into a list of tasks in the YAML.')

/** The keys that lead a task. Any other new key is added at the end. */
const LEADING_KEYS = TASK_KEYS.slice(0, TASK_KEYS.indexOf('when') + 1)

function find(data, id, allowsSingle) {
  const [task, duplicate] = tasksOf(data).filter(task => task.id === id)
  if (!task) throw new EditError(t('The task "{id}" does not exist.', id))
  if (duplicate) throw new EditError(t('Several tasks have the id "{id}". Give them different ids in the YAML first.', id))
  if (task.slot === null && !allowsSingle) throw new EditError(SINGLE_TASK)
  return task
}

function checkNewId(data, id) {
  if (typeof id !== 'string' || !isId(id)) {
    throw new EditError(t('"{id}" is not a valid task id. Use 1 to 128 letters, digits, ".", "_" or "-", and do not start with "." or "-".', id ?? ''))
  }
  if (tasksOf(data).some(task => task.id === id)) throw new EditError(t('A task with the id "{id}" already exists.', id))
}

/** Like `Array.splice`, for the entries of a mapping. */
function splice(map, at, removed, entry) {
  const entries = [...map]
  entries.splice(at, removed, entry)
  map.clear()
  for (const [key, value] of entries) map.set(key, value)
}

const indexOf = (map, key) => [...map.keys()].indexOf(key)

/** Sets a key of a task, under the spelling that the task already uses. */
function setKey(fields, key, value) {
  const written = spelling(fields, key)
  if (written !== undefined) return splice(fields, indexOf(fields, written), 1, [unitOf(written) ? key : written, value])
  if (!LEADING_KEYS.includes(key)) return fields.set(key, value)
  const earlier = LEADING_KEYS.slice(0, LEADING_KEYS.indexOf(key)).map(other => indexOf(fields, spelling(fields, other)))
  splice(fields, Math.max(-1, ...earlier) + 1, 0, [key, value])
}

export function addTask(data, task, after) {
  checkNewId(data, task.id)
  if (tasksOf(data)[0]?.slot === null) throw new EditError(SINGLE_TASK)
  if (field(data, 'tasks') === null) data.set(spelling(data, 'tasks') ?? 'tasks', [])
  const tasks = field(data, 'tasks')
  if (!isCollection(tasks)) throw new EditError(t('"tasks" must be a list. Fix it in the YAML first.'))
  const { id, name, needs, ...rest } = task
  const slot = after === undefined ? undefined : find(data, after).slot
  if (Array.isArray(tasks)) tasks.splice(slot === undefined ? tasks.length : slot + 1, 0, fromJson({ id, name, needs, ...rest }))
  else splice(tasks, slot === undefined ? tasks.size : indexOf(tasks, slot) + 1, 0, [id, fromJson({ name, needs, ...rest })])
}

export function deleteTask(data, id) {
  const { slot } = find(data, id)
  retarget(data, id, undefined)
  const tasks = field(data, 'tasks')
  if (Array.isArray(tasks)) tasks.splice(slot, 1)
  else tasks.delete(slot)
}

export function renameTask(data, id, newId) {
  const { fields, slot } = find(data, id)
  if (newId === id) return
  checkNewId(data, newId)
  retarget(data, id, newId)
  renameInTemplates(data, id, newId)
  const codes = field(field(data, 'origin'), 'tasks')
  if (codes instanceof Map && codes.has(id) && !codes.has(newId)) splice(codes, indexOf(codes, id), 1, [newId, codes.get(id)])
  const tasks = field(data, 'tasks')
  const isNamed = field(fields, 'id') === null && field(fields, 'name') === id && /^[\w-]+$/.test(newId)
  if (tasks instanceof Map) splice(tasks, indexOf(tasks, slot), 1, [newId, fields])
  else setKey(fields, isNamed ? 'name' : 'id', newId)
}

/** Writes out the dependencies that `order: sequential` implies, which any `needs` would replace. */
function makeExplicit(data, { fields, upstream, isJoin }) {
  const implied = [...upstream].filter(([, via]) => via === 'order').map(([id]) => id)
  if (!implied.length) return
  setKey(fields, 'needs', implied)
  if (isJoin && declaredRule(data, fields) === null) setKey(fields, 'trigger_rule', 'none_failed_min_one_success')
}

/** In a sequential workflow, one change can move the implied dependencies of other tasks. */
function changeDependency(data, from, to, change) {
  for (const id of [from, to]) find(data, id)
  const before = graphOf(data)
  change(before.find(task => task.id === to), before)
  if (!isSequential(data)) return
  const upstream = task => [...task.upstream.keys()].filter(id => task.id !== to || id !== from).sort().join()
  const firstMoved = () => graphOf(data).find((task, at) => upstream(task) !== upstream(before[at]))
  for (let moved = firstMoved(); moved; moved = firstMoved()) {
    const { id, at, fields, upstream: now } = moved
    // A task would also wait for one that the change has bypassed.
    const onlyGains = [...before[at].upstream.keys()].every(need => now.has(need))
    if (!onlyGains || !before[at].upstream.size || field(fields, 'needs') !== null || before[at].chooser) {
      throw new EditError(t('With "order: sequential", this would also change the dependencies of "{id}". Give that task its own "needs" first.', id))
    }
    makeExplicit(data, before[at])
  }
}

export function addDependency(data, from, to) {
  changeDependency(data, from, to, (task, graph) => {
    const cycle = findCycle(graph.map(({ id, upstream }) => ({ id, needs: upstream.keys() })), from, to)
    if (cycle) throw new EditError(t('This dependency would create a cycle: {cycle}.', cycle.join(' → ')))
    if (task.upstream.has(from)) throw new EditError(t('"{to}" already depends on "{from}".', to, from))
    makeExplicit(data, task)
    const needs = field(task.fields, 'needs')
    if (needs instanceof Map) throw new EditError(t('The "needs" of "{to}" must be an id or a list. Fix it in the YAML first.', to))
    setKey(task.fields, 'needs', needs === null ? from : [...listOf(needs), from])
  })
}

export function removeDependency(data, from, to) {
  changeDependency(data, from, to, (task, graph) => {
    if (!task.upstream.has(from)) throw new EditError(t('"{to}" does not depend on "{from}".', to, from))
    makeExplicit(data, task)
    const resolve = resolver(graph)
    editItems(task.fields, spelling(task.fields, 'needs'), need => resolve(need) === from ? undefined : need, isSequential(data))
    for (const [arm, key] of branchesOf(find(data, from).fields)) editItems(arm, key, id => String(id) === to ? undefined : id, true)
    if (isSequential(data) && field(task.fields, 'needs') === null) setKey(task.fields, 'needs', [])
  })
}

/** Returns the fields of a task in which `key` is about to change. */
function fieldsFor(data, id, key) {
  const { fields, slot } = find(data, id, SINGLE_TASK_KEYS.includes(key))
  // A task without an id takes it from its name, and must not change it along with the name.
  if (key === 'name' && typeof slot === 'number' && field(fields, 'id') === null) setKey(fields, 'id', id)
  return fields
}

/** Returns `parent` with `value` at `path`, and creates the collections on the way. */
function withValue(parent, [step, ...rest], value) {
  if (step === undefined) return value
  if (typeof step === 'string') {
    const map = parent instanceof Map ? parent : new Map()
    return map.set(step, withValue(map.get(step), rest, value))
  }
  const list = Array.isArray(parent) ? parent : []
  if (!(step >= 0 && step <= list.length)) throw new EditError(t('The list has no item {step}.', step + 1))
  list[step] = withValue(list[step], rest, value)
  return list
}

/** A new name goes first, and any other new key in front of the tasks. */
function setAtTop(data, key, path, value) {
  const written = spellingAtTop(data, key)
  if (written !== undefined) return splice(data, indexOf(data, written), 1, [unitOf(written) ? key : written, withValue(data.get(written), path, value)])
  const tasks = indexOf(data, spelling(data, 'tasks') ?? spelling(data, 'run'))
  splice(data, key === 'name' ? 0 : tasks < 0 || key === 'outputs' ? data.size : tasks, 0, [key, withValue(null, path, value)])
}

/** Sets a field of a task, or of the workflow if `id` is `null`. */
export function setField(data, id, [key, ...path], value) {
  if (id === null) return setAtTop(data, key, path, fromJson(value))
  if (key === 'id') return renameTask(data, id, value)
  const fields = fieldsFor(data, id, key)
  setKey(fields, key, withValue(field(fields, key), path, fromJson(value)))
}

/** Removes the value at `path`. Returns whether that left `parent` empty. */
function removeAt(parent, [step, ...rest]) {
  const isMap = parent instanceof Map
  if (isMap ? !parent.has(step) : !Array.isArray(parent) || !(step in parent)) return false
  if (rest.length && !removeAt(isMap ? parent.get(step) : parent[step], rest)) return false
  if (isMap) parent.delete(step)
  else parent.splice(step, 1)
  return !(parent.size ?? parent.length)
}

export function removeField(data, id, [key, ...path]) {
  if (id === null) return removeAt(data, [spellingAtTop(data, key), ...path])
  if (key === 'id') throw new EditError(t('A task needs an id.'))
  const fields = fieldsFor(data, id, key)
  removeAt(fields, [spelling(fields, key), ...path])
}

/** Swaps item `at` of the list at `path` with the next item. */
export function swapItems(data, id, [key, ...path], at) {
  const fields = id === null ? data : fieldsFor(data, id, key)
  const top = fields.get(id === null ? spellingAtTop(data, key) : spelling(fields, key))
  const list = path.reduce((parent, step) => parent instanceof Map ? parent.get(step) : parent?.[step], top)
  if (!Array.isArray(list) || !(at >= 0 && at + 1 < list.length)) throw new EditError(t('The list has no items {at} and {next}.', at + 1, at + 2))
  swap(list, at)
}
