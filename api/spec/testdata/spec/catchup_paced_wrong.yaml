schedule: 0 2 * * *
catchup: {mode: all, paced: true, from_start: true, limit: 5, first_window: 1h}
run: ./load
