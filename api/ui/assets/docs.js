// Shows the OpenAPI document. Loaded after Swagger UI, which is not a module.
const { theme } = document.documentElement.dataset
const night = matchMedia('(prefers-color-scheme: dark)')
const dress = () => document.documentElement.classList.toggle('dark-mode', theme ? theme === 'dark' : night.matches)
night.addEventListener('change', dress)
dress()
SwaggerUIBundle({
  url: new URL('v1/openapi.json', location.href).href,
  domNode: document.getElementById('docs'),
  deepLinking: true,
  // Swagger UI nests a link in each button, which screen readers cannot present. Opening an
  // operation still puts its anchor in the address bar.
  plugins: [({ React }) => ({ components: { DeepLink: ({ text }) => React.createElement('span', null, text) } })],
  defaultModelsExpandDepth: 0,
  displayRequestDuration: true,
  // The validator would call an external service.
  validatorUrl: null,
})
// Swagger UI does not label the select boxes of parameters, and a keyboard cannot scroll its examples.
new MutationObserver(() => {
  for (const select of document.querySelectorAll('[data-param-name] select:not([aria-label])')) {
    select.ariaLabel = select.closest('[data-param-name]').dataset.paramName
  }
  for (const example of document.querySelectorAll('pre.microlight:not([tabindex])')) example.tabIndex = 0
}).observe(document.getElementById('docs'), { childList: true, subtree: true })
