// Turns a change of the data into the smallest change of the text.
//
// An operation edits a copy of the data. This module walks the syntax tree, the old data and the
// copy together, and replaces only the source ranges that differ. It then parses the result, and
// refuses the edit unless the data equals the copy. An unusual layout can therefore block an edit,
// but never corrupt a workflow.
import { t } from '../language.mjs'
import { block, blockItem, blockPair, flowPair, format, inline } from './format.js'
import { EditError, isCollection, isEqual, isMergeKey, keyOf, mapChildren, parse } from './source.js'
import { diffArrays, isAlias, isMap, isScalar, isSeq, visit } from './vendor.js'

/** The original of each copied collection. It identifies a list item that has been changed. */
const originals = new WeakMap()

/** The copied lists in which an item has changed places with the next one, and that item's index. */
const swaps = new WeakMap()

/** Swaps an item of a copied list with the next one. Both keep their text and their comments. */
export function swap(list, at) {
  list.splice(at, 2, list[at + 1], list[at])
  swaps.set(list, at)
}

/** Copies data for an operation to change. */
export function draft(value) {
  const copy = mapChildren(value, draft)
  if (isCollection(copy)) originals.set(copy, value)
  return copy
}

/** Returns the `changes` that give `source` the data `wanted`, and the parsed `result`. */
export function patch(source, wanted) {
  // A value from an anchor may change with its anchor. Only if it does not is it overridden.
  for (const overrides of [false, true]) {
    const patcher = new Patcher(source, overrides)
    const changes = patcher.run(wanted)
    const result = tryChanges(source.text, changes)
    if (result && isEqual(result.data, wanted, patcher.numerals)) return { changes, result }
  }
  let hasAliases = false
  visit(source.root, { Alias: () => { hasAliases = true } })
  throw new EditError(hasAliases
    ? t('This change involves a value that is shared through a YAML anchor or merge key, or has an unusual layout. Make the change in the YAML.')
    : t('This part of the file has a layout that the visual editor cannot change safely. Make the change in the YAML.'))
}

function tryChanges(text, changes) {
  let [output, at] = ['', 0]
  for (const { from, to, insert } of changes) {
    if (from < at) return null
    output += text.slice(at, from) + insert
    at = to
  }
  try {
    return parse(output + text.slice(at))
  } catch (error) {
    if (error instanceof EditError) return null
    throw error
  }
}

const WORDS = /([\p{L}\p{M}\p{N}_-]+)/u
const isBlockScalar = node => isScalar(node) && node.type.startsWith('BLOCK')
const isBlockCollection = node => (isMap(node) || isSeq(node)) && !node.flow
const isEmpty = node => node.range[0] === node.range[1]

/**
 * Matches old entries with new ones. Each step has `before`, `after` or both. An entry that is
 * replaced at the same position counts as changed, so that it keeps its place and its comment.
 */
function align(olds, news, comparator) {
  const steps = []
  let [before, after, removed] = [0, 0, []]
  for (const part of diffArrays(olds, news, { comparator })) {
    if (!part.added) removed = []
    for (let count = 0; count < part.count; count++) {
      if (part.removed) removed.push(steps[steps.push({ before: before++ }) - 1])
      else if (!part.added) steps.push({ before: before++, after: after++ })
      else if (removed.length) removed.shift().after = after++
      else steps.push({ after: after++ })
    }
  }
  return steps
}

/**
 * The strings to write without quotes when `wanted` replaces `node`. The data holds a number such as
 * `1.0` as a string, and quoting it would change the type of a parameter.
 */
function numeralsFor(node, old, wanted) {
  if (!isScalar(node) || typeof node.value !== 'number') return []
  if (typeof wanted !== 'string') return typeof old === 'string' ? [old] : []
  // A number such as `007` is an id.
  if (/^0\d+$/.test(node.source)) return []
  const couldBeNumber = typeof old === 'number' && String(Number(wanted)) === wanted
  return /^-?\d*\.?\d+$/.test(wanted) && !couldBeNumber ? [wanted] : []
}

/** Collects the text changes for one edit. */
class Patcher {
  constructor(source, overrides) {
    this.source = source
    this.text = source.text
    this.overrides = overrides
    this.changes = []
    /** The strings that were written as numbers. */
    this.numerals = new Set()
    const step = /^[^\s#-].*:[ \t]*(?:#.*)?\n(?:\s*#.*\n|[ \t]*\n)*( {2,8})[^\s#]/m.exec(this.text)?.[1].length ?? 2
    this.style = { step, isJson: /^\s*\{\s*"/.test(this.text) }
  }

  run(wanted) {
    const { root, data } = this.source
    const end = this.text.length
    if (isMap(root) && root.items.length) this.collection(root, data, wanted)
    else if (isMap(root)) this.change(root.range[0], root.range[1], inline(wanted, this.style, true))
    else this.change(end, end, (end && !this.text.endsWith('\n') ? '\n' : '') + format(wanted, this.style))
    return this.changes.sort((one, other) => one.from - other.from || one.to - other.to)
  }

  /** Records a replacement without the characters that stay, so that the cursor keeps its place. */
  change(from, to, insert = '') {
    let [same, end] = [0, insert.length]
    while (same < end && from < to && this.text[from] === insert[same]) { from++; same++ }
    while (same < end && from < to && this.text[to - 1] === insert[end - 1]) { to--; end-- }
    if (from < to || same < end) this.changes.push({ from, to, insert: insert.slice(same, end) })
  }

  lineStart(at) { return at && this.text.lastIndexOf('\n', at - 1) + 1 }
  lineEnd(at) { return (this.text.indexOf('\n', at) + 1 || this.text.length + 1) - 1 }
  column(at) { return at - this.lineStart(at) }
  startsLine(at) { return !this.text.slice(this.lineStart(at), at).trim() }
  restOfLine(at) { return this.text.slice(at, this.lineEnd(at)) }
  hasBlankAbove(at) { return this.lineStart(at) > 1 && !this.restOfLine(this.lineStart(this.lineStart(at) - 1)).trim() }

  /** The end of a node's last character. The parser's ranges include comments and line breaks. */
  end(node) {
    if (isBlockCollection(node)) return this.entries(node).at(-1).end
    if (!isBlockScalar(node)) return node.range[1]
    const text = this.text.slice(node.range[0], node.range[1])
    if (/^[|>]\d?\+/.test(text)) return node.range[1] - (text.endsWith('\n') ? 1 : 0)
    return this.lineEnd(node.range[0] + text.trimEnd().length)
  }

  /** The entries of a collection. `mark` is the position after the colon or the dash. */
  entries(node) {
    const dashes = isSeq(node) && !node.flow && node.srcToken.items.flatMap(item => item.start.filter(token => token.type === 'seq-item-ind'))
    return node.items.map((item, at) => {
      const pair = isMap(node) ? item : null
      const value = pair ? pair.value : item
      const colon = pair?.srcToken?.sep?.find(token => token.type === 'map-value-ind')
      const start = pair ? pair.key.range[0] : dashes ? dashes[at].offset : item.range[0]
      const mark = colon ? colon.offset + 1 : pair ? pair.key.range[1] : dashes ? start + 1 : start
      return { pair, value, start, mark, end: value && !isEmpty(value) ? this.end(value) : mark, inFlow: !!node.flow }
    })
  }

  /** The end of an entry's last line, or of the comment lines that are indented under it. */
  tail({ start, end }) {
    let at = this.lineEnd(end)
    while (/^ *(?=#)/.exec(this.restOfLine(at + 1))?.[0].length > this.column(start)) at = this.lineEnd(at + 1)
    return at
  }

  value(entry, old, wanted) {
    if (isEqual(old, wanted)) return
    const node = entry.value
    const hasItems = node?.items?.length && (isMap(node) ? wanted instanceof Map && wanted.size : Array.isArray(wanted) && (wanted.length || node.flow))
    if (isAlias(node) && !this.mayOverride(old, wanted)) return
    if (hasItems && this.collection(node, old, wanted)) return
    const numerals = numeralsFor(node, old, wanted)
    numerals.forEach(text => this.numerals.add(text))
    if (isScalar(node) && !numerals.length && this.replaceWords(node, old, wanted)) return
    const style = { ...this.style, numerals, quote: isScalar(node) && !(wanted instanceof Map) ? node.type : undefined }
    if (!entry.inFlow) return this.replaceInBlock(entry, wanted, style)
    const text = inline(wanted, style, true)
    if (node && !isEmpty(node)) this.change(node.range[0], entry.end, text)
    else this.change(entry.mark, entry.mark, `${this.text[entry.mark - 1] === ':' ? '' : ':'} ${text}`)
  }

  /** A shared collection is never copied into the task, because the copy would stop following it. */
  mayOverride(old, wanted) { return this.overrides && !(isCollection(old) && isCollection(wanted)) }

  /** Replaces single words in a quoted or multi-line string, and keeps its escapes and line breaks. */
  replaceWords(node, old, wanted) {
    const text = this.text.slice(node.range[0], node.range[1])
    if (typeof old !== 'string' || typeof wanted !== 'string' || node.type === 'PLAIN' && !text.includes('\n')) return false
    const [before, after, written] = [old, wanted, text].map(one => one.split(WORDS))
    const changed = [...before.keys()].filter(at => before[at] !== after[at])
    if (before.length !== after.length || changed.some(at => at % 2 === 0)) return false
    const places = (words, word) => [...words.keys()].filter(at => words[at] === word)
    for (const word of new Set(changed.map(at => before[at]))) {
      const [inValue, inText] = [places(before, word), places(text.split(WORDS), word)]
      if (inValue.length !== inText.length) return false
      inValue.forEach((at, nth) => { written[inText[nth]] = after[at] })
    }
    this.change(node.range[0], node.range[1], written.join(''))
    return true
  }

  /** Replaces the value of a block entry. A comment on the line of the key stays there. */
  replaceInBlock({ pair, value: node, start, mark, end }, wanted, style) {
    const isOnLine = node && !isEmpty(node) && node.range[0] < this.lineEnd(mark)
    const from = isOnLine ? node.range[0] : mark
    let [column, headEnd] = [this.column(start), mark]
    if (isOnLine && isBlockScalar(node)) {
      headEnd = from + /^\S+/.exec(this.restOfLine(from))[0].length
      const indent = /\n( +)\S/.exec(this.text.slice(headEnd, end))?.[1].length
      if (pair && indent > column && indent - column < 10) style = { ...style, step: indent - column }
    } else if (isOnLine) headEnd = isBlockCollection(node) ? this.lineEnd(from) : end
    const { head, body } = block(wanted, style, column, !pair)
    if (isOnLine && head) this.change(from, headEnd, head)
    else this.change(mark, headEnd, head && ` ${head}`)
    this.change(this.lineEnd(headEnd), this.lineEnd(end), body)
  }

  /** Patches the entries of a collection. Returns false if none of them remains. */
  collection(node, old, wanted) {
    const all = this.entries(node)
    if (swaps.has(wanted)) {
      this.swap(all.slice(swaps.get(wanted), swaps.get(wanted) + 2))
      return true
    }
    const entries = all.filter(({ pair }) => !pair || !isMergeKey(pair))
    const [olds, news] = isMap(node) ? this.ownKeys(entries, old, wanted) : [old, wanted]
    const isSame = (before, after) => originals.has(after) ? originals.get(after) === before : isEqual(before, after)
    const steps = align(olds, news, isSame)
    if (all.length === entries.length && !steps.some(step => 'before' in step && 'after' in step)) return false
    const removed = new Set(steps.filter(step => !('after' in step)).map(step => entries[step.before]))
    const added = new Map()
    // New keys follow a leading merge key.
    let previous = all[0] === entries[0] ? null : all[0]
    for (const { before, after } of steps) {
      if (after === undefined) continue
      const [key, value] = isMap(node) ? [news[after], wanted.get(news[after])] : [null, news[after]]
      if (before === undefined) {
        added.set(previous, [...added.get(previous) ?? [], [key, value]])
        continue
      }
      previous = entries[before]
      const written = previous.pair?.key
      if (written && key !== olds[before]) this.change(written.range[0], written.range[1], inline(key, { ...this.style, quote: written.type }, true))
      this.value(previous, written ? old.get(olds[before]) : olds[before], value)
    }
    for (const [neighbour, items] of added) this.insert(all, neighbour, items)
    for (let first = 0; first < all.length; first++) {
      let last = first
      if (!removed.has(all[first])) continue
      while (removed.has(all[last + 1])) last++
      if (node.flow) this.removeFromFlow(all, first, last)
      else this.removeFromBlock(all, first, last)
      first = last
    }
    return true
  }

  /** Exchanges the text of two list items. Items on their own lines take their comments along. */
  swap(items) {
    const hasLines = items.every(item => item.inFlow ? this.isAlone(item) : this.startsLine(item.start))
    const ranges = item => {
      const from = hasLines ? this.head(item) : item.start
      if (!item.inFlow) return [[from, this.tail(item)]]
      // The comma stays, because the last item may have none.
      return hasLines ? [[from, item.end], [this.comma(item), this.lineEnd(item.end)]] : [[from, item.end]]
    }
    const [first, second] = items.map(ranges)
    for (const [own, other] of [[first, second], [second, first]]) {
      own.forEach(([from, to], at) => this.change(from, to, this.text.slice(...other[at])))
    }
  }

  /** The start of an entry's first line, or of the comment lines directly above it. */
  head({ start }) {
    const comment = `${' '.repeat(this.column(start))}#`
    let at = this.lineStart(start)
    while (at && this.text.startsWith(comment, this.lineStart(at - 1))) at = this.lineStart(at - 1)
    return at
  }

  /** The keys that are written in a mapping, before and after. Merged keys are not among them. */
  ownKeys(entries, old, wanted) {
    const olds = entries.map(({ pair }) => keyOf(pair))
    const own = new Set(olds)
    const isOverridden = key => !isEqual(old.get(key), wanted.get(key)) && this.mayOverride(old.get(key), wanted.get(key))
    const news = [...wanted.keys()].filter(key => own.has(key) || !old.has(key) || isOverridden(key))
    // Existing keys keep their order, even if the new data lists them in another.
    const kept = olds.filter(key => wanted.has(key)).values()
    return [olds, news.map(key => own.has(key) ? kept.next().value : key)]
  }

  /** Inserts `[key, value]` items after `previous`, or at the start. List items have no key. */
  insert(all, previous, items) {
    const neighbour = previous ?? all[0]
    const { inFlow, pair, start, end, value: node } = neighbour
    const column = this.column(start)
    const style = { ...this.style, quote: !pair && isScalar(node) && !isBlockScalar(node) ? node.type : undefined }
    const texts = items.map(([key, value]) => {
      if (inFlow) return pair ? flowPair(key, value, style) : inline(value, style, true)
      // A list or mapping of one-line tasks gets another one.
      const isLikeNeighbour = isMap(node) && value instanceof Map && all.every(entry => entry.value?.flow)
      if (isLikeNeighbour) return pair ? flowPair(key, value, style) : `- ${inline(value, style, true)}`
      if (pair) return blockPair(key, value, style, column)
      const gap = isBlockCollection(node) && node.range[0] < this.lineEnd(start) ? node.range[0] - start - 2 : 0
      return `-${' '.repeat(gap)}${blockItem(value, style, column + gap).slice(1)}`
    })
    const newLine = `${this.isSpaced(all) ? '\n' : ''}\n${' '.repeat(column)}`
    const separator = !inFlow ? newLine : this.isAlone(neighbour) ? `,${newLine}` : ', '
    if (!previous) return this.change(start, start, texts.join(separator) + separator)
    if (!inFlow) return this.change(this.tail(previous), this.tail(previous), separator + texts.join(separator))
    if (!this.isAlone(previous)) return this.change(end, end, separator + texts.join(separator))
    const hasComma = this.comma(previous) > end
    if (!hasComma) this.change(end, end, ',')
    this.change(this.lineEnd(end), this.lineEnd(end), newLine + texts.join(separator) + (hasComma ? ',' : ''))
  }

  /** Whether blank lines separate the entries. Comments may follow the blank line. */
  isSpaced(all) {
    const gaps = all.slice(1).filter((entry, at) => /\n[ \t]*\n/.test(this.text.slice(all[at].end, entry.start)))
    return gaps.length > 0 && gaps.length * 2 >= all.length - 1 && all.every(entry => isMap(entry.value))
  }

  /** Whether a flow entry shares its lines only with its comma and a comment. */
  isAlone({ start, end }) { return this.startsLine(start) && /^\s*,?\s*(#.*)?$/.test(this.restOfLine(end)) }

  /** The position after the comma that follows a flow entry on its line, or the entry's end. */
  comma({ end }) { return end + (/^\s*,/.exec(this.restOfLine(end))?.[0].length ?? 0) }

  /** Removes entries with their own lines. Comments above an entry stay. */
  removeFromBlock(all, first, last) {
    for (let at = first; at <= last; at++) {
      const entry = all[at]
      const [from, to] = [this.lineStart(entry.start), this.tail(entry)]
      if (!this.startsLine(entry.start)) {
        // The first key of a list item shares its line with the dash. The next key moves up.
        const next = all[last + 1].start
        const comment = /\n\s*#/.exec(this.text.slice(this.tail(all[last]), next))
        return this.change(entry.start, comment ? this.tail(all[last]) + comment.index + comment[0].length - 1 : next)
      }
      if (!from) { this.change(0, to + 1); continue }
      // One of the blank lines around the entry goes too.
      const hasBlankBelow = to + 1 < this.text.length && !this.restOfLine(to + 1).trim()
      const takesAbove = this.hasBlankAbove(from) && first > 0 && (hasBlankBelow || at === all.length - 1)
      const takesBelow = first === 0 && hasBlankBelow
      const start = takesAbove ? this.lineStart(from - 1) - 1 : from - 1
      this.changes.push({ from: start, to: takesBelow ? this.lineEnd(to + 1) : to, insert: '' })
    }
  }

  removeFromFlow(all, first, last) {
    const [start, end, previous] = [all[first].start, all[last].end, all[first - 1]]
    const afterComma = this.comma(all[last])
    if (this.isAlone({ start, end })) {
      if (afterComma === end && previous && this.comma(previous) > previous.end) this.change(this.comma(previous) - 1, this.comma(previous))
      return this.change(this.lineStart(start) - 1, this.lineEnd(end))
    }
    const gap = previous && this.text.slice(previous.end, start)
    const endsLine = /^\s*(#.*)?$/.test(this.restOfLine(afterComma))
    if (previous && !gap.includes('#') && (last === all.length - 1 || endsLine)) return this.change(previous.end, end)
    this.change(start, endsLine ? afterComma : afterComma + /^\s*/.exec(this.restOfLine(afterComma))[0].length)
  }
}
