// @ts-check
// An input would drop the line breaks of pasted text, so a text area takes its place.
document.addEventListener('paste', event => {
  const input = /** @type {HTMLInputElement} */ (event.target)
  const text = event.clipboardData?.getData('text') ?? ''
  if (!input.matches('form[method=post] .field > input') || !text.trim().includes('\n')) return
  event.preventDefault()
  const area = Object.assign(document.createElement('textarea'), { name: input.name, spellcheck: false })
  area.value = input.value.slice(0, input.selectionStart ?? 0) + text + input.value.slice(input.selectionEnd ?? 0)
  input.parentElement?.setAttribute('data-keep', '')
  input.replaceWith(area)
  area.focus()
})

// The style sheet hides the button of a plan whose fields have changed.
document.addEventListener('input', ({ target }) => {
  if (/** @type {Element} */ (target).closest('main form[method=get]')) document.body.dataset.edited = ''
})
