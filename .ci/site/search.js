// The search reads a leading dash as "exclude this word", so a flag would find nothing.
document.addEventListener('input', ({ target }) => {
  if (!(target instanceof HTMLInputElement) || target.name !== 'query') return
  const query = target.value.replace(/(^|\s)--(?=\w)/g, '$1')
  if (query !== target.value) target.value = query
})
