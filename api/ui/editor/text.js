// The YAML pane. CodeMirror runs in a shadow root, where it uses adopted style sheets. In the
// document it would need a `<style>` element, which the content security policy forbids.
import { catalog, t } from '../language.mjs'
import {
  Decoration, EditorState, EditorView, HighlightStyle, MatchDecorator, StateEffect, StateField, ViewPlugin,
  acceptCompletion, autocompletion, bracketMatching, defaultKeymap, highlightSpecialChars, history, historyKeymap, indentUnit,
  keymap, lineNumbers, lintGutter, lintKeymap, search, searchKeymap, setDiagnostics, syntaxHighlighting, tags, yamlLanguage,
} from './vendor.js'

const tint = (colour, percent) => `color-mix(in srgb, var(--${colour}) ${percent}%, transparent)`

const theme = EditorView.theme({
  '&': { height: '100%', color: 'var(--text)' },
  '&.cm-focused': { outline: 'none' },
  '.cm-scroller': { font: '13px/1.6 var(--mono)' },
  '.cm-content': { padding: '12px 0', caretColor: 'var(--text)' },
  '.cm-gutters': { background: 'var(--panel)', color: 'var(--soft)', border: 'none' },
  '.cm-gutter-lint': { width: '1em' },
  // The default marks are `data:` images, which the content security policy forbids.
  '.cm-lintRange-error, .cm-lint-marker-error': { '--mark': 'var(--bad)' },
  '.cm-lintRange-warning, .cm-lint-marker-warning': { '--mark': 'var(--ask)' },
  '.cm-lintRange.cm-lintRange': { backgroundImage: 'none', textDecoration: 'underline wavy var(--mark)', textDecorationSkipInk: 'none' },
  '.cm-lint-marker.cm-lint-marker': { content: 'normal', width: '8px', height: '8px', marginTop: '4px', borderRadius: '50%', background: 'var(--mark)' },
  '.cm-revealed': { background: tint('accent', 7), boxShadow: 'inset 2px 0 var(--accent)' },
  '.cm-template, .cm-template *': { color: 'light-dark(#8d3fae, #d79bf0)' },
  '.cm-specialChar': { color: 'var(--bad)' },
  '.cm-searchMatch': { background: tint('ask', 22) },
  '.cm-searchMatch-selected': { outline: '1px solid var(--ask)' },
  '.cm-tooltip, .cm-panels': { background: 'var(--raised)', color: 'var(--text)', border: '1px solid var(--strong)', borderRadius: '7px' },
  '.cm-tooltip.cm-tooltip-autocomplete > ul': { fontFamily: 'var(--mono)' },
  '.cm-tooltip.cm-tooltip-autocomplete > ul > li': { padding: '2px 10px' },
  '.cm-tooltip.cm-tooltip-autocomplete > ul > li[aria-selected]': { background: tint('accent', 22), color: 'inherit' },
  '.cm-tooltip-lint': { maxWidth: 'min(480px, 90vw)' },
  '.cm-button, .cm-textfield': { background: 'var(--panel)', color: 'inherit', border: '1px solid var(--soft)', borderRadius: '5px', fontSize: '12px' },
  '.cm-panel button': { color: 'inherit' },
  // Selecting all matches needs multiple cursors, which are off.
  '.cm-panel button[name=select]': { display: 'none' },
})

const colours = HighlightStyle.define([
  { tag: [tags.comment, tags.meta], color: 'var(--soft)' },
  { tag: tags.definition(tags.propertyName), color: 'light-dark(#2f45b3, #9aacff)' },
  { tag: tags.string, color: 'light-dark(#176b40, #4fc58d)' },
  { tag: [tags.labelName, tags.typeName], color: 'var(--ask)' },
])

const templateMatcher = new MatchDecorator({ regexp: /\$\{\{.*?\}\}|\$\{%.*?%\}/g, decoration: Decoration.mark({ class: 'cm-template' }) })
const templates = ViewPlugin.define(view => ({
  marks: templateMatcher.createDeco(view),
  update(update) { this.marks = templateMatcher.updateDeco(update, this.marks) },
}), { decorations: plugin => plugin.marks })

const setRevealed = StateEffect.define()
const revealedLine = Decoration.line({ class: 'cm-revealed' })
/** Marks the lines of the task that is selected in the graph, until the text changes. */
const revealed = StateField.define({
  create: () => Decoration.none,
  update: (marks, transaction) =>
    transaction.effects.find(effect => effect.is(setRevealed))?.value ?? (transaction.docChanged || transaction.selection ? Decoration.none : marks),
  provide: field => EditorView.decorations.from(field),
})

export class TextPane {
  /** Shows `text` in `host`. `onUpdate` receives each of CodeMirror's updates. */
  constructor(host, text, onUpdate) {
    const root = host.attachShadow({ mode: 'open' })
    const extensions = [
      history(), lineNumbers(), lintGutter(), highlightSpecialChars(), bracketMatching(), search({ top: true }),
      yamlLanguage(), indentUnit.of('  '), EditorState.tabSize.of(2), syntaxHighlighting(colours), templates, revealed, theme,
      // Tab only accepts a completion. Otherwise it moves the focus, as everywhere else.
      keymap.of([{ key: 'Tab', run: acceptCompletion }, ...defaultKeymap, ...historyKeymap, ...searchKeymap, ...lintKeymap]),
      EditorView.contentAttributes.of({ 'aria-label': t('Workflow file'), tabindex: '0' }),
      EditorState.phrases.of(catalog.codemirror ?? {}),
      EditorView.updateListener.of(onUpdate),
    ]
    this.view = new EditorView({ root, parent: root, state: EditorState.create({ doc: text, extensions }) })
    // The console's shortcuts see only the host, so they cannot tell that the user is typing.
    host.addEventListener('keydown', event => { if (!event.ctrlKey && !event.metaKey) event.stopPropagation() })
  }

  get state() { return this.view.state }
  dispatch = transaction => this.view.dispatch(transaction)

  enableCompletion(source) {
    this.dispatch({ effects: StateEffect.appendConfig.of(autocompletion({ override: [source], icons: false })) })
  }

  /** Converts the server's position, which counts code points from 1, to an offset. */
  offset(lineNumber, column) {
    const { doc } = this.state
    if (lineNumber > doc.lines) return doc.length
    const line = doc.line(Math.max(1, lineNumber))
    return line.from + [...line.text].slice(0, Math.max(0, column - 1)).join('').length
  }

  showProblems(problems) { this.dispatch(setDiagnostics(this.state, problems)) }

  moveCursor(anchor) {
    this.dispatch({ selection: { anchor }, scrollIntoView: true })
    this.view.focus()
  }

  /** Marks a range, or nothing for `null`, and scrolls the pane to it. */
  reveal(range, focus) {
    const { doc } = this.state
    const lines = []
    if (focus) this.moveCursor(range?.[0] ?? this.state.selection.main.head)
    for (let at = range?.[0]; range && at <= range[1]; at = doc.lineAt(at).to + 1) lines.push(revealedLine.range(doc.lineAt(at).from))
    this.dispatch({ effects: setRevealed.of(Decoration.set(lines)) })
    if (!range) return
    // `scrollIntoView` would also scroll the page, and move the graph from under the pointer.
    const { scrollDOM: scroller } = this.view
    const [top, bottom] = [this.view.lineBlockAt(range[0]).top, this.view.lineBlockAt(range[1]).bottom]
    if (top < scroller.scrollTop || bottom > scroller.scrollTop + scroller.clientHeight) scroller.scrollTop = top - 2 * this.view.defaultLineHeight
  }
}
