run: *nowhere
